"""The shell ``raftyard sql``. See docs/ORM.md."""
