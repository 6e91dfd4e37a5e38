"""Describes a machine's code: which functions belong to it, and their hashes."""
