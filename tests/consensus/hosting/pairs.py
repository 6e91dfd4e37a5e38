"""Two machines with the same methods."""

from consensus import MethodMachine, Table, command, query
from statemachines.sqlite import SqliteMachine


class InMemory(MethodMachine):
    def __init__(self):
        self.values: Table[str, str] = Table()

    @command
    def put(self, key: str, value: str) -> None:
        self.values[key] = value

    @query
    def get(self, key: str) -> str | None:
        return self.values.get(key)


class InSqlite(SqliteMachine):
    migrations = ("CREATE TABLE pairs (key PRIMARY KEY, value)",)

    @command
    def put(self, key: str, value: str) -> None:
        self.db.execute("REPLACE INTO pairs VALUES (?, ?)", (key, value))

    @query
    def get(self, key: str) -> str | None:
        row = self.db.execute("SELECT value FROM pairs WHERE key = ?", (key,)).fetchone()
        return row and row[0]
