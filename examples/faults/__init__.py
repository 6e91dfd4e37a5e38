"""Testing your own state machine under faults."""
