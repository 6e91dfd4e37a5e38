"""Client processes next to PostgreSQL and Valkey: ``python -m benchmarks.clients``."""
