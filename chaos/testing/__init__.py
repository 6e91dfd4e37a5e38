"""Fault tests in pytest: one call for a cell, and scripted scenarios."""
