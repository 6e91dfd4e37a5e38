"""``Replica`` next to PySyncObj: ``python -m benchmarks.library``."""
