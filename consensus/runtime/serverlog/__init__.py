"""The logs of our own server processes. A library never configures logging; see ``logs``.

- ``lines`` formats records with structlog, for ``raftyard serve`` and kvstore.
- ``output`` writes the lines without blocking.
- ``serve`` lets the log of ``raftyard serve`` coexist with the set-up of a user's program.
"""
