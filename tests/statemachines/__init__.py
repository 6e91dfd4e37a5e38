"""Tests of ``statemachines``."""
