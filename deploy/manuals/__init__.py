"""Generates man pages and shell completions from the definitions of the commands."""
