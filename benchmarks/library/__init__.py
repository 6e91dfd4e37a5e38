"""Measurements for users of the library. ``python -m benchmarks.library`` runs the counter."""
