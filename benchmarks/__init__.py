"""Measurements of kvstore and the library next to their peers. See README.md here."""
