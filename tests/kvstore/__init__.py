"""Tests of ``kvstore``."""
