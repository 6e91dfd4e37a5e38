"""An event is delivered only if the statements beside it are kept."""

import contextlib

import pytest

from consensus import CommandFailed, Entry, Refused, command, context, events, query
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

    @command
    def index(self):
        self.db.execute("CREATE INDEX by_name ON names (name)")

    @command
    def try_each(self):
        tried = []
        for (name,) in self.db.execute("SELECT name FROM names"):
            with contextlib.suppress(Refused):
                self.refuse()
            tried.append(name)
        return tried

    @command
    def call_in_factory(self):
        self.db.row_factory = lambda *_: self.refuse()
        self.db.execute("INSERT INTO names VALUES ('a'), ('b') RETURNING name")

    @query
    def read(self):
        return [name for (name,) in self.db.execute("SELECT name FROM names")]


@pytest.mark.parametrize("way", ["block", "statements", "inner command"])
def test_a_rollback_to_a_savepoint_discards_its_events(replica_group, way):
    names = replica_group(Names, size=1).proxy(Names)
    with events(names) as stream:
        names.add(way)
        assert [stream.get(10).value for _ in range(2)] == names.read() == ["first", "last"]


def test_a_change_of_the_schema_does_not_abort_the_cursors_of_later_commands(tmp_path):
    names = Names()
    names.open_storage(tmp_path)
    calls = [Names.encode("add", way="block"), Names.encode("index"), Names.encode("try_each")]
    entries = [Entry(1, at, 0, it) for at, it in enumerate([*names.setup_commands(), *calls], 1)]
    with contextlib.closing(names):
        assert names.apply_batch(entries)[-1] == ["first", "last"]


def test_a_row_factory_that_calls_a_command_does_not_halt_the_member(replica_group):
    names = replica_group(Names, size=1).proxy(Names)
    with pytest.raises(CommandFailed, match="loop over the rows instead"):
        names.call_in_factory()
    assert names.read() == []
