"""Benchmarks of ``statemachines.sqlite``."""
