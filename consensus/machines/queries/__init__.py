"""Runs a machine's queries, and finds out when a watch must repeat its query."""
