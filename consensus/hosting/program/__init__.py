"""Loads a user's program, and tries it on stored data. ``group.program`` has the rules."""
