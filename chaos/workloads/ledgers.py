"""The machines of the workloads ``calls`` and ``sqlite``, which number their commands."""

from __future__ import annotations

from consensus import MethodMachine, command, context, query
from statemachines.sqlite import SqliteMachine


class Ledger(MethodMachine):
    def __init__(self) -> None:
        self.count = 0

    @command
    def add(self, token: str) -> int:
        self.count += 1
        context.emit([self.count, token])
        return self.count

    @query
    def read(self) -> int:
        return self.count


class SqliteLedger(SqliteMachine):
    migrations = ("CREATE TABLE calls (number INTEGER PRIMARY KEY, token TEXT)",)

    @command
    def add(self, token: str) -> int:
        number = self.db.execute("INSERT INTO calls (token) VALUES (?)", (token,)).lastrowid
        context.emit([number, token])
        return int(number or 0)

    @query
    def read(self) -> int:
        return int(self.db.execute("SELECT count(*) FROM calls").fetchone()[0])
