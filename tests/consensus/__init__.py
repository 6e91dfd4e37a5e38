"""Tests of ``consensus``."""
