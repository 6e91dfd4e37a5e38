"""Errors that look like a damaged file or a full disk, although a statement has caused them."""

import sqlite3
from contextlib import closing

import pytest

from consensus.errors import DataDamaged, UncertainError

LARGEST = 2**63 - 1


def change_file(driver, *statements):
    """Change the database of a stopped machine, with another ``lower`` than SQLite's."""
    driver.machine.close()
    (path,) = driver.directory.glob("state-*.sqlite")
    with closing(sqlite3.connect(path, isolation_level=None)) as connection:
        connection.create_function("lower", 1, str.lower, deterministic=True)
        for sql in statements:
            connection.execute(sql)
    driver.restart()
    return path


def test_a_search_in_an_outdated_index_fails_only_for_its_caller(drive):
    driver = drive()
    driver.execute(
        "CREATE TABLE pages (body)",
        "CREATE VIRTUAL TABLE words USING fts5 (body, content = pages)",
        "INSERT INTO pages VALUES ('red fox'), ('grey fox'), ('owl')",
        "INSERT INTO words (words) VALUES ('rebuild')",
        "INSERT INTO words (words, rowid, body) VALUES ('delete', 1, 'red hen')",
    )
    for _ in range(2):
        with pytest.raises(sqlite3.DatabaseError):
            driver.machine.query("SELECT rowid FROM words('fox') ORDER BY rank")
    assert driver.execute("SELECT count(*) FROM pages") == [(3,)]


def test_an_index_that_does_not_match_its_table_is_no_confirmed_damage(drive):
    driver = drive()
    driver.execute("CREATE TABLE t (a)", "CREATE INDEX i ON t (a) WHERE lower(a) = a")
    change_file(driver, "INSERT INTO t VALUES ('Ä')")
    with pytest.raises(UncertainError) as raised:
        driver.machine.execute("DELETE FROM t WHERE rowid = 1")
    assert raised.value.__cause__.sqlite_errorname == "SQLITE_CORRUPT_INDEX"
    assert driver.execute("REINDEX", "DELETE FROM t WHERE rowid = 1", "SELECT * FROM t") == []


@pytest.mark.parametrize("method", ["execute", "query"])
def test_a_broken_page_is_confirmed_damage(drive, method):
    driver = drive()
    ((root,),) = driver.execute(
        "CREATE TABLE t (a)", "SELECT rootpage FROM sqlite_master WHERE name = 't'"
    )
    path = change_file(driver)
    driver.machine.close()
    with path.open("r+b") as file:
        file.seek((root - 1) * 4096)
        file.write(b"\xaa" * 4096)
    driver.restart()
    with pytest.raises(DataDamaged):
        (driver.execute if method == "execute" else driver.machine.query)("SELECT * FROM t")


@pytest.mark.parametrize(
    ("definition", "largest"),
    [
        (
            "TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE, b)",
            "OR IGNORE INTO t (rowid, a, b)",
        ),
        ("VIRTUAL TABLE t USING fts5 (a, b)", "INTO t (rowid, a, b)"),
        ("VIRTUAL TABLE t USING fts4 (a, b)", "INTO t (rowid, a, b)"),
        ("VIRTUAL TABLE t USING fts5 (a, b, content = '')", "INTO t (rowid, a, b)"),
        ("VIRTUAL TABLE t USING rtree (id, a, b)", "INTO t (id, a, b)"),
    ],
)
@pytest.mark.parametrize("restarts", [False, True])
def test_a_table_without_a_further_rowid_refuses_rows(drive, definition, largest, restarts):
    driver = drive()
    driver.execute(
        f"CREATE {definition.replace(' t ', ' old ')}",
        "ALTER TABLE old RENAME TO t",
        "INSERT INTO t (a, b) VALUES (1, 2)",
        f"INSERT {largest} VALUES ({LARGEST}, 1, 2)",
    )
    if restarts:
        driver.restart()
    with pytest.raises(sqlite3.DatabaseError):
        driver.execute("INSERT INTO t (a, b) VALUES (3, 4)")
    driver.execute(f"INSERT {largest} VALUES (5, 3, 4)")
    assert driver.execute(f"SELECT rowid FROM t WHERE rowid < {LARGEST} ORDER BY 1") == [(1,), (5,)]


def test_rowids_that_run_out_within_a_statement_are_no_full_disk(drive):
    driver = drive()
    driver.execute("CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT, a UNIQUE)")
    with pytest.raises(UncertainError, match="full"):
        driver.machine.execute(f"INSERT OR IGNORE INTO t VALUES (1, 1), ({LARGEST}, 1), (NULL, 2)")
    assert driver.execute("SELECT * FROM t") == []
