"""Locks, consumers and singleton tasks for programs, built on proxies of the ready-made machines."""
