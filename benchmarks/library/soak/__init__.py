"""The resources of members during a million calls: ``python -m benchmarks.soak``."""
