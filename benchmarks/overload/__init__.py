"""Successful calls and latency when callers offer more than a system can do."""
