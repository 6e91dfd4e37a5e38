"""The change of a group's program."""
