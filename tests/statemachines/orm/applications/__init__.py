"""Public applications and libraries that were written for SQLite, on a group."""
