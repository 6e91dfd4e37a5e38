"""The time of a group: its clock, its dates and its timers."""
