"""Snapshots, hashes and the write-ahead log."""

import random
import sqlite3
from contextlib import closing
from unittest.mock import Mock

import pytest

from consensus import Position
from consensus.errors import StorageError
from consensus.statemachine import run_steps
from statemachines.sqlite import import_database
from statemachines.sqlite.store import store, temporary

TABLE = "CREATE TABLE t (a INTEGER PRIMARY KEY, b)"
WRITE = "REPLACE INTO t VALUES (random() % 50, randomblob(abs(random()) % 20000))"


@pytest.mark.slow
def test_snapshots_and_hashes_stay_fixed_during_commands_and_checkpoints(drive, monkeypatch):
    monkeypatch.setattr(store, "CHECKPOINT_FRAMES", 30)
    source, target, rng, held = drive(), drive(), random.Random(1), []
    source.execute(TABLE)
    for _ in range(60):
        for _ in range(rng.randrange(25)):
            source.execute(WRITE)
        if held and rng.random() < 0.7:
            snapshot, data, hashes = held.pop(rng.randrange(len(held)))
            assert b"".join(snapshot.chunks()) == data
            snapshot.release()
            target.machine.restore(data)
            assert target.machine.query("PRAGMA integrity_check") == [("ok",)]
            assert run_steps(target.machine.hash_steps()).result() == hashes.result()
        else:
            snapshot = source.machine.snapshot()
            held.append(
                (snapshot, b"".join(snapshot.chunks()), run_steps(source.machine.hash_steps()))
            )


def test_an_incomplete_restore_leaves_the_old_state(drive):
    source, target = drive(), drive()
    source.execute(TABLE, *[WRITE] * 50)
    target.execute(TABLE)
    chunks = list(source.machine.snapshot().chunks())
    steps = target.machine.restore_steps(chunks, Position(51, 1))
    next(steps)
    steps.close()
    with pytest.raises(ValueError, match="not an SQLite database"):
        target.machine.restore(b"{}")
    target.restart()
    assert target.machine.position().index == 1
    run_steps(target.machine.restore_steps(chunks, Position(51, 1)))
    target.restart()
    assert target.machine.position().index == 51
    assert target.machine.state_hash() == source.machine.state_hash()
    assert [path.stat().st_mode & 0o777 for path in target.directory.iterdir()] == [0o600] * 3


def test_the_hash_sees_values_types_and_the_schema(drive):
    driver, hashes = drive(), []
    values = "1", "1.0", "'1'", "x'31'", "CAST(x'ff' AS TEXT)", "0.1 + 0.2", "0.3"
    changes = [f"REPLACE INTO t VALUES (1, {value})" for value in values]
    for sql in TABLE, *changes, "CREATE INDEX i ON t (b)", "PRAGMA user_version = 1":
        driver.execute(sql)
        hashes.append(driver.machine.state_hash())
    assert len(set(hashes)) == len(hashes)


def test_a_file_whose_index_does_not_match_its_table_is_not_imported(tmp_path):
    source, backup = tmp_path / "source", tmp_path / "backup"
    with closing(sqlite3.connect(source)) as connection:
        connection.create_function("lower", 1, str.lower, deterministic=True)
        connection.executescript(
            "CREATE TABLE t (a); CREATE INDEX i ON t (lower(a)); INSERT INTO t VALUES ('Ä')"
        )
    with pytest.raises(StorageError, match=r"missing from index i\. Run REINDEX"):
        import_database(source, backup)
    with closing(sqlite3.connect(source)) as connection:
        connection.execute("REINDEX")
    import_database(source, backup)
    assert backup.exists()


@pytest.mark.parametrize("has_directory", [True, False])
def test_temporary_files_are_beside_the_database_only_if_there_is_no_other_place(
    drive, monkeypatch, tmp_path, has_directory
):
    monkeypatch.setattr(temporary, "VARIABLES", ())
    monkeypatch.setattr(temporary, "DEFAULTS", [tmp_path if has_directory else tmp_path / "none"])
    driver = drive()
    with closing(sqlite3.connect(":memory:")) as connection:
        chosen = connection.execute("PRAGMA temp_store_directory").fetchall()
        connection.execute("PRAGMA temp_store_directory = ''")
    assert chosen == ([] if has_directory else [(str(driver.directory),)])


@pytest.mark.parametrize(
    "module",
    [
        "rtree (id, a, b)",
        "fts5 (a, b)",
        "fts5 (a, b, content = '')",
        "fts5 (a, b, content = other, columnsize = 0)",
        'fts4 (a, b, content="")',
    ],
)
def test_the_hash_sees_the_content_of_virtual_tables(drive, module):
    hashes, key = [], "id" if "rtree" in module else "rowid"
    for value in 1, 1, 2:
        driver = drive()
        driver.execute(
            f'CREATE VIRTUAL TABLE "v t" USING {module}',
            f'INSERT INTO "v t" ({key}, a, b) VALUES (1, {value}, 3)',
        )
        hashes.append(driver.machine.state_hash())
    assert hashes[0] == hashes[1] != hashes[2]


def test_the_hash_of_an_rtree_does_not_depend_on_its_nodes(drive):
    one, other = drive(), drive()
    for driver, ids in (one, range(200)), (other, reversed(range(200))):
        driver.execute("CREATE VIRTUAL TABLE r USING rtree (id, a, b)")
        driver.machine.executemany("INSERT INTO r VALUES (?1, ?1, ?1)", [[each] for each in ids])
    assert one.execute("SELECT * FROM r_rowid") != other.execute("SELECT * FROM r_rowid")
    assert one.machine.state_hash() == other.machine.state_hash()


def test_vacuum_is_repeated_after_a_crash_so_that_rowids_stay_equal(drive, monkeypatch):
    healthy, crashed = drive(), drive()
    for driver in healthy, crashed:
        driver.execute("CREATE TABLE t (a)", "INSERT INTO t (rowid) VALUES (7)")
    calls = [("vacuum", {}), ("execute", {"sql": "INSERT INTO t VALUES (1)"})]
    healthy.apply(calls)
    with monkeypatch.context() as patch, pytest.raises(StorageError):
        patch.setattr("statemachines.sqlite.store.writer.Writer.vacuum", Mock(side_effect=OSError))
        crashed.apply(calls)
    crashed.restart()
    crashed.apply(calls[1:])
    assert crashed.machine.position() == healthy.machine.position()
    assert crashed.machine.state_hash() == healthy.machine.state_hash()
