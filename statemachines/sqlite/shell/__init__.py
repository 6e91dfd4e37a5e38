"""The shell ``raftyard sql``. See docs/library/DBAPI.md."""
