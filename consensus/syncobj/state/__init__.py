"""The replicated objects as a state machine: calls, their results, and snapshots."""
