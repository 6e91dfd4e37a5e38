"""Errors of the program's code pass the same decision, whatever calls that code."""

import logging
import sqlite3

import pytest

from consensus import MethodMachine, Node, command, migration, proxy
from consensus.engines.local import LocalEngine
from consensus.errors import StorageError, UncertainError
from consensus.machines.commands.versions import _run_atomically
from consensus.machines.outcomes.exceptions import Origin, origin_of
from statemachines.sqlite import SqliteMachine

ERRORS = []


def fail(*_):
    raise ERRORS[0]


def missing_package(_):
    return __import__("a_package_that_is_not_installed")


class Total:
    step = inverse = value = fail

    def finalize(self):
        return 0


class Callbacks(SqliteMachine):
    migrations = ("CREATE TABLE items (item); INSERT INTO items VALUES ('a'), ('b')",)

    @classmethod
    def define_functions(cls, functions):
        functions.create_function("scalar", 1, fail)
        functions.create_function("imports", 1, missing_package)
        functions.create_aggregate("total_of", 1, Total)
        functions.create_aggregate("not_created", 1, fail)
        functions.create_window_function("running", 1, Total)
        functions.create_collation("ordered", fail)

    @command
    def attempt(self, sql: str) -> str:
        try:
            self.db.execute(sql).fetchall()
        except Exception:
            return "caught"
        return "done"


STATEMENTS = [
    "SELECT scalar(item) FROM items",
    "SELECT total_of(item) FROM items",
    "SELECT not_created(item) FROM items",
    "SELECT running(item) OVER () FROM items",
    "CREATE INDEX by_item ON items (item COLLATE ordered)",
]


@pytest.mark.parametrize("sql", STATEMENTS)
def test_only_an_error_that_all_members_get_can_be_caught(sql):
    ERRORS[:] = [ValueError()]
    if "COLLATE" in sql:  # SQLite has finished the statement, so the command must be undone
        with pytest.raises(sqlite3.OperationalError, match="collation ordered raised ValueError"):
            Callbacks().attempt(sql)
    else:
        assert Callbacks().attempt(sql) == "caught"
    ERRORS[:] = [MemoryError()]
    with pytest.raises(UncertainError, match="raised MemoryError"):
        Callbacks().attempt(sql)


def test_a_failed_import_in_a_function_halts_the_member():
    with pytest.raises(StorageError, match="SQL function imports raised ModuleNotFoundError"):
        Callbacks().attempt("SELECT imports(1)")


async def test_the_caller_gets_the_error_of_a_function_after_the_vote(caplog):
    caplog.set_level(logging.INFO, "consensus")
    ERRORS[:] = [MemoryError()]
    async with Node(Callbacks(), LocalEngine()) as node:
        with pytest.raises(MemoryError):
            await proxy(node, Callbacks).attempt.aio(STATEMENTS[0])
        assert await proxy(node, Callbacks).attempt.aio("SELECT 1") == "done"
    for text in ("this member has paused", "a migration has started", "a migration has ended"):
        assert text in caplog.text


class Large(MethodMachine, version=2):
    def dump_state(self):
        return {"value": 1}

    def load_state(self, state):
        pass

    @migration(2)
    def convert(self):
        pass


def test_too_little_memory_for_the_check_of_a_migration_is_put_to_the_vote(monkeypatch):
    ERRORS[:] = [MemoryError()]
    monkeypatch.setattr("consensus.codec.state.snapshot.JsonSnapshot.checked_chunks", fail)
    monkeypatch.setattr(
        "consensus.codec.state.snapshot.JsonSnapshot.freeze_if_small", lambda _: False
    )
    with pytest.raises(Exception, match="cannot be stored") as raised:
        _run_atomically(Large(), "convert")
    assert origin_of(raised.value, Large) is Origin.UNCERTAIN
