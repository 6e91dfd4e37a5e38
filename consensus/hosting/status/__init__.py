"""Builds the report of a group, which ``raftyard status`` shows."""
