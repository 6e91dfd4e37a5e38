"""SQLite treats two texts as equal if their collation raises. No result may come of that."""

import contextlib
import sqlite3

import pytest

from consensus import Replica
from statemachines.sqlite import Database, dbapi
from tests.statemachines.sqlite.schema_changes.shops import migration
from tests.statemachines.sqlite.store.collations import Numbers

SCHEMA = (
    "CREATE TABLE t (a, b)",
    "CREATE INDEX i ON t (a COLLATE numbers, number(b))",
    "INSERT INTO t VALUES ('1', 'one'), ('2', 'two')",
)
ROWS = "SELECT a, b FROM t NOT INDEXED"
MATCHES = "FROM t NOT INDEXED WHERE a = 'x' COLLATE numbers AND number(b) = b"
HIDDEN_READ, HIDDEN_WRITE = f"SELECT a {MATCHES}", f"DELETE {MATCHES}"
READS = (
    HIDDEN_READ,
    # The collation raises only after the first row.
    "SELECT * FROM (VALUES ('1'), ('1'), ('x'), ('2')) WHERE column1 = '1' COLLATE numbers",
    # The statement is long enough for the progress handler.
    "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 60000) "
    "SELECT count(*) FROM n WHERE iif(i = 1, 'x', '1') = '1' COLLATE numbers",
)
MESSAGE = "the collation numbers raised ValueError"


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
        ("execute", "INSERT INTO t VALUES ('x', 'x') RETURNING a"),
        ("execute", "CREATE UNIQUE INDEX j ON t (b COLLATE numbers)"),
        ("execute", HIDDEN_WRITE),
        ("inspect", READS[1]),
        *((method, sql) for method in ("execute", "query") for sql in READS),
    ],
)
def test_a_call_fails_and_names_the_collation(database, method, sql):
    with pytest.raises(sqlite3.OperationalError, match=MESSAGE):
        getattr(database, method)(sql)


@pytest.mark.parametrize("begin", ["SELECT 1", "BEGIN", "BEGIN IMMEDIATE"])
@pytest.mark.parametrize(
    ("method", "sql"),
    [
        *(("execute", sql) for sql in READS[:2]),
        ("execute", HIDDEN_WRITE),
        ("executescript", f"UPDATE t SET b = b; UPDATE t SET b = b; {HIDDEN_WRITE}"),
    ],
)
def test_a_statement_of_the_driver_fails(database, begin, method, sql):
    with contextlib.closing(dbapi.connect(database, autocommit=True)) as connection:
        connection.execute(begin)
        with pytest.raises(dbapi.OperationalError, match=MESSAGE):
            getattr(connection, method)(sql).fetchall()
        with contextlib.suppress(dbapi.OperationalError):
            connection.execute("COMMIT")


def test_an_update_does_not_report_a_damaged_index(drive):
    driver = drive(Numbers)
    driver.execute(
        "CREATE TABLE t (a)",
        "CREATE INDEX i ON t (a COLLATE numbers)",
        "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) "
        "INSERT INTO t SELECT '' || i FROM n",
    )
    update = "UPDATE t SET a = iif(rowid % 100 = 0, 'x', '' || (a + 1))"
    (error,) = driver.apply([("execute", {"sql": update})])
    assert MESSAGE in str(error)


def test_a_batch_continues_after_sqlite_has_followed_a_misplaced_entry(drive):
    driver = drive(Numbers)
    driver.execute(
        "CREATE TABLE copies (a)",
        "CREATE TABLE t (id INTEGER PRIMARY KEY, a TEXT NOT NULL UNIQUE COLLATE numbers, b)",
        "CREATE TRIGGER g AFTER INSERT ON t "
        "BEGIN INSERT INTO copies SELECT b FROM t WHERE a = new.a; END",
        "INSERT INTO t VALUES (1, '1', 1), (2, '2', 2), (3, '3', 3), (4, '4', 4), (5, '5', 5)",
    )
    statements = (
        "INSERT INTO copies VALUES (6)",
        "REPLACE INTO t VALUES (7, 'x', 5), (1, '3', 4), (6, 'x', 3), (1, 'x', 3)",
        "INSERT INTO copies VALUES (7)",
    )
    _, error, _ = driver.apply([("execute", {"sql": sql}) for sql in statements])
    assert MESSAGE in str(error)
    assert driver.machine.query("SELECT a FROM copies") == [(each,) for each in range(1, 8)]
    assert driver.machine.query("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    "sql",
    [
        HIDDEN_WRITE,
        "CREATE INDEX j ON t (b COLLATE numbers)",
        "PRAGMA foreign_keys = OFF; CREATE TABLE parents (a PRIMARY KEY COLLATE numbers); "
        "CREATE TABLE children (a REFERENCES parents); INSERT INTO parents VALUES ('1'); "
        "INSERT INTO children VALUES ('x')",
    ],
)
def test_a_migration_fails_and_is_reported(drive, sql):
    class Migrated(Numbers):
        migrations = ("; ".join(SCHEMA), sql)

    driver = drive(Migrated)
    driver.apply([migration(*each) for each in enumerate(Migrated.migrations, 1)])
    assert MESSAGE in driver.machine.problems()[0]
    assert driver.machine.query(ROWS) == [("1", "one"), ("2", "two")]


@pytest.mark.parametrize("rows", [2, 20_000])
def test_vacuum_neither_halts_nor_loses_rows_that_the_collation_rejects(drive, rows):
    """Commands could store such rows until release 0.13."""

    class Changing(Database):
        key = str

        @classmethod
        def define_functions(cls, functions):
            functions.create_collation(
                "changing", lambda one, other: (cls.key(one) > cls.key(other)) - (one < other)
            )

    driver = drive(Changing)
    driver.execute(
        "CREATE TABLE t (a PRIMARY KEY COLLATE changing) WITHOUT ROWID",
        f"WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) "
        "INSERT INTO t SELECT 'row ' || i FROM n",
    )
    Changing.key = int
    driver.apply([("vacuum", {})])
    driver.restart()
    assert driver.machine.query("SELECT count(*) FROM t") == [(rows,)]
