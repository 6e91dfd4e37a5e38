"""Replicated machines in web applications."""
