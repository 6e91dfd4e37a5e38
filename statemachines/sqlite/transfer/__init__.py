"""Import and export: SQLite files, SQL dumps, and the backups from which a group starts."""
