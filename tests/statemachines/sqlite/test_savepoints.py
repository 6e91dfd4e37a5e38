"""An event is delivered only if the statements beside it are kept."""

import contextlib

import pytest

from consensus import Refused, command, context, events, query
from statemachines import SqliteMachine


class Names(SqliteMachine):
    migrations = ("CREATE TABLE names (name)",)

    def insert(self, name):
        self.db.execute("INSERT INTO names VALUES (?)", [name])
        context.emit(name)

    @command
    def refuse(self):
        self.insert("undone")
        raise Refused("no")

    @command
    def add(self, way: str):
        self.insert("first")
        if way == "statements":
            self.db.executescript('SAVEPOINT "Outer"; SAVEPOINT kept; RELEASE kept')
            self.insert("undone")
            self.db.execute("SAVEPOINT later")
            self.db.execute("ROLLBACK TRANSACTION TO SAVEPOINT `outer`; -- both")
        with contextlib.suppress(Refused):
            if way == "inner command":
                self.refuse()
            with self.db:
                self.insert("undone")
                raise Refused("no")
        self.insert("last")

    @query
    def read(self):
        return [name for (name,) in self.db.execute("SELECT name FROM names")]


@pytest.mark.parametrize("way", ["block", "statements", "inner command"])
def test_a_rollback_to_a_savepoint_discards_its_events(replica_group, way):
    names = replica_group(Names, size=1).proxy(Names)
    with events(names) as stream:
        names.add(way)
        assert [stream.get(10).value for _ in range(2)] == names.read() == ["first", "last"]
