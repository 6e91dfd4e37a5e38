"""Runs a member in a thread or a process, with its operations, backups and metrics.

``runner`` has the member's life, and uses the folders ``start``, ``deployment`` and ``status``.
``ports`` serves a running member over the network.
"""
