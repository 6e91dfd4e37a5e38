"""Runs a member in a thread or a process, with its operations, backups and metrics.

``runner`` has the member's life, and uses the folders ``start``, ``program`` and ``reports``.
``ports`` serves a running member over the network.
"""
