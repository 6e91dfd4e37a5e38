"""Indexes and pages of a Table, next to a second table and to another release."""
