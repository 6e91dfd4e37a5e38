"""The CPU time of the scheduler's records, alone or next to another release."""
