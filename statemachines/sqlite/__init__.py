"""State machines whose state is an SQLite database. See docs/SQLITE.md."""

from statemachines.sqlite.connection import Connection, Cursor
from statemachines.sqlite.database import Database, Result
from statemachines.sqlite.definitions import Functions
from statemachines.sqlite.machine import SqliteMachine
from statemachines.sqlite.transfer import export_database, import_database

__all__ = [
    "Connection",
    "Cursor",
    "Database",
    "Functions",
    "Result",
    "SqliteMachine",
    "export_database",
    "import_database",
]
