"""What all layers need, and what knows nothing of Raft or of machines.

The modules here have clocks, logging, imports and names of releases. The folders are ``net``,
``security``, ``serverlog``, ``concurrency`` and ``system``; only the last tests the platform.
"""
