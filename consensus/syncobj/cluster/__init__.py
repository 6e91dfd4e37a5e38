"""Members and read-only nodes, and the event loop in which they run."""
