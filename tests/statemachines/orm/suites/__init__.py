"""Runs the test suites of SQLAlchemy and Django on the replicated database and on ``sqlite3``."""
