"""The time for which commands wait during a switch, next to a clean stop and start."""
