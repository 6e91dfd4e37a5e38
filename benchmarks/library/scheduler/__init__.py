"""A job scheduler with nested records, next to the same service on PostgreSQL."""
