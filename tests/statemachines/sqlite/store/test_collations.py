"""SQLite treats two texts as equal if their collation raises. No result may come of that."""

import contextlib
import sqlite3

import pytest

from consensus import Replica, command
from statemachines.sqlite import Database, dbapi

SCHEMA = (
    "CREATE TABLE t (a, b)",
    "CREATE INDEX i ON t (a COLLATE numbers, number(b))",
    "INSERT INTO t VALUES ('1', 'one'), ('2', 'two')",
)
ROWS = "SELECT a, b FROM t NOT INDEXED"
MATCHES = "FROM t NOT INDEXED WHERE a = 'x' COLLATE numbers AND number(b) = b"
HIDDEN_READ, HIDDEN_WRITE = f"SELECT a {MATCHES}", f"DELETE {MATCHES}"
MESSAGE = "the collation numbers raised ValueError"


def number(text):
    try:
        return int(text)
    except ValueError:  # this also clears the collation's exception
        return text


class Numbers(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("number", 1, number, deterministic=True)
        functions.create_collation("numbers", lambda one, other: int(one) - int(other))

    @command
    def attempt(self, sql):
        with contextlib.suppress(ValueError):
            self.db.execute(sql)


@pytest.fixture
def database():
    replica = Replica("127.0.0.1:1", engine="local")
    database = replica.replicate(Numbers())
    with replica:
        database.batch(list(SCHEMA))
        yield database
        assert database.query(ROWS) == [("1", "one"), ("2", "two")]
        assert database.query("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    ("method", "sql"),
    [
        ("attempt", "INSERT INTO t VALUES ('x', 'x')"),
        ("attempt", "CREATE INDEX j ON t (b COLLATE numbers)"),
        ("attempt", "DELETE FROM t WHERE b = '1' COLLATE numbers"),
        ("execute", HIDDEN_WRITE),
        ("query", HIDDEN_READ),
    ],
)
def test_a_call_fails_even_if_the_exception_is_caught(database, method, sql):
    with pytest.raises(sqlite3.OperationalError, match=MESSAGE):
        getattr(database, method)(sql)


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN", "BEGIN IMMEDIATE"])
@pytest.mark.parametrize(
    ("method", "sql"),
    [
        ("execute", HIDDEN_READ),
        ("execute", HIDDEN_WRITE),
        ("executescript", f"UPDATE t SET b = b; {HIDDEN_WRITE}"),
    ],
)
def test_a_statement_of_the_driver_fails(database, begin, method, sql):
    with contextlib.closing(dbapi.connect(database, autocommit=True)) as connection:
        connection.execute(begin)
        with pytest.raises(dbapi.OperationalError, match=MESSAGE):
            getattr(connection, method)(sql).fetchall()
        with contextlib.suppress(dbapi.OperationalError):
            connection.execute("COMMIT")


def test_an_exception_that_is_not_caught_reaches_the_caller(database):
    with pytest.raises(ValueError, match="invalid literal"):
        database.execute("INSERT INTO t VALUES ('x', 'x')")
