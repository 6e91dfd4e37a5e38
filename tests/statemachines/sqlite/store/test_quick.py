"""The shortcut of ``Database.query`` has the result of the query, or none."""

import sqlite3

import pytest

from statemachines import Database
from statemachines.sqlite.store import quick

COUNT = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) SELECT {} FROM n"


class Small(Database):
    result_bytes_max = 1000


class WithFunction(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("same", 1, lambda value: value, deterministic=True)


@pytest.fixture
def database(monkeypatch):
    monkeypatch.setattr(quick, "RUN_S_MAX", 0.2)
    created = Small()
    created.batch(["CREATE TABLE t (k, v)", "INSERT INTO t VALUES (1, 'a'), (2, x'00')"])
    yield created
    created.close()


def shortcut(database, **arguments):
    """Return the result of the second attempt; the first never has one."""
    assert database.quick_query(Database.query, arguments)() is None
    return database.quick_query(Database.query, arguments)()


@pytest.mark.parametrize("named", [False, True])
@pytest.mark.parametrize(
    ("sql", "parameters"),
    [("SELECT * FROM t", None), ("SELECT v FROM t WHERE k = :k", {"k": 3}), ("SELECT ?", (1.5,))],
)
def test_the_shortcut_has_the_rows_of_the_query(database, sql, parameters, named):
    arguments = {"sql": sql, "parameters": parameters, "named": named}
    assert shortcut(database, **arguments) == database.query(**arguments)


@pytest.mark.parametrize(
    "arguments",
    [
        {"sql": "SELEC"},
        {"sql": "DELETE FROM t RETURNING k"},
        {"sql": "BEGIN"},
        {"sql": "SAVEPOINT s"},
        {"sql": "SELECT load_extension('x')"},
        {"sql": "SELECT ?", "parameters": [2**70]},
        {"sql": "SELECT k, k FROM t", "named": True},
        {"sql": COUNT.format("i"), "parameters": [100]},
        {"sql": COUNT.format("max(i)"), "parameters": [10**7]},
        {"sql": COUNT.format("max(length(hex(zeroblob(999999 + i))))"), "parameters": [3000]},
    ],
)
@pytest.mark.slow_variants
def test_what_fails_or_takes_long_is_left_to_the_query(database, arguments):
    assert shortcut(database, **arguments) is None
    assert shortcut(database, sql="SELECT count(*) FROM t") == [(2,)]
    database.execute("INSERT INTO t VALUES (3, 3)")
    assert shortcut(database, sql="SELECT max(k) FROM t") == [(3,)]


@pytest.mark.parametrize("action", ["SELECT", "READ", "FUNCTION", "PRAGMA"])
def test_an_interrupt_in_the_authorizer_reaches_the_caller(database, monkeypatch, action):
    pending, authorize = [getattr(sqlite3, f"SQLITE_{action}")], quick._ShortReader._authorize

    def interrupted(reader, code, *names):
        if code in pending:
            pending.clear()
            raise KeyboardInterrupt
        return authorize(reader, code, *names)

    monkeypatch.setattr(quick._ShortReader, "_authorize", interrupted)
    with pytest.raises(KeyboardInterrupt):
        shortcut(database, sql="SELECT sum(k) FROM t")


def test_a_shortcut_never_reads_the_store_that_has_replaced_its_own(database):
    assert shortcut(database, sql="SELECT 1") == [(1,)]
    earlier = database.quick_query(Database.query, {"sql": "SELECT 1"})
    database.discard()
    assert earlier() is None


def test_a_database_with_functions_has_no_shortcut():
    database = WithFunction()
    assert database.query("SELECT same(1)") == [(1,)]
    assert database.quick_query(Database.query, {"sql": "SELECT 1"}) is None
    database.close()


def test_shortcuts_share_a_state_only_within_their_view(database):
    assert shortcut(database, sql="SELECT count(*) FROM t") == [(2,)]
    count = database.quick_query(Database.query, {"sql": "SELECT count(*) FROM t"})
    with database.quick_view():
        assert count() == [(2,)]
        database.execute("INSERT INTO t VALUES (3, 3)")
        assert count() == [(2,)]
    assert count() == [(3,)]
