"""Threads, tasks and event loops, and the ways in which work passes between them."""
