"""The shell ``raftyard sql``. See docs/library/ORM.md."""
