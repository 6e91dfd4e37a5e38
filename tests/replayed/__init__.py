"""Bugs of real systems, each with a script that fails with the bug and passes without it."""
