"""Clusters of processes on this machine, for examples, tests and benchmarks."""
