"""Runs a member: its start and stop, its ports, backups and recovery."""
