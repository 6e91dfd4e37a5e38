"""``Replica`` next to PySyncObj and hashicorp/raft: ``python -m benchmarks.library``."""
