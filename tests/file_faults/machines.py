"""Two state machines with the same calls: one in memory, and one in SQLite."""

from consensus import MethodMachine, command, query
from statemachines import SqliteMachine


class InMemory(MethodMachine):
    def __init__(self):
        self.rows = []

    @command
    def add(self, row: str) -> None:
        self.rows.append(row)

    @query
    def read(self) -> list[str]:
        return list(self.rows)


class InSqlite(SqliteMachine):
    migrations = ("CREATE TABLE rows (row TEXT)",)

    @command
    def add(self, row: str) -> None:
        self.db.execute("INSERT INTO rows VALUES (?)", (row,))

    @query
    def read(self) -> list[str]:
        return [row for (row,) in self.db.execute("SELECT row FROM rows")]
