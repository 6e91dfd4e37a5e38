"""The product example, a member inside a web server, next to the same API on PostgreSQL."""
