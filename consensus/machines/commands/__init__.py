"""Runs a machine's commands and migrations."""
