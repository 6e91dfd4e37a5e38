"""Calls that are applied once, however often their caller repeats them."""
