"""Measurements for contributors: engines, syncs and imports."""
