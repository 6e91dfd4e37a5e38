"""Locks, consumers and singleton tasks, built on proxies of the ready-made machines."""
