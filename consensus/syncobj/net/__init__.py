"""Authenticated connections of members, read-only nodes and administration tools."""
