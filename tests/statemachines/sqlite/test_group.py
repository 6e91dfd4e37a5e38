"""A database in a group of replicas, beside a machine in memory."""

import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from consensus import check_release, command, query, with_options
from consensus.errors import IncompatibleProgram, ReadFailed, StorageError
from examples.bank import Bank
from statemachines import Counter
from statemachines.sqlite import Database, export_database, import_database
from tests.disks import fill, small_disk
from tests.statemachines.sqlite.members import TIMEOUT_S
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

COUNT = "SELECT count(*), sum(length(a)) FROM t"
INSERT = "INSERT INTO t VALUES (randomblob(3000))"


def start_filled(members, **options):
    """Start three members whose logs lack the first commands; return the proxies of the first."""
    database, counter = members.run("a", Database(), Counter(), snapshot_entries=4)
    members.run("b", Database(), Counter(), snapshot_entries=4)
    last, _ = members.run("c", Database(), Counter(), snapshot_entries=4, **options)
    database.execute("CREATE TABLE t (a)")
    for _ in range(20):
        database.execute(INSERT)
        counter.add(1)
    assert last.query(COUNT) == [(20, 60_000)]
    for replica in members.replicas.values():
        replica.save_snapshot()
    members.wait_for_reports()
    return database, counter


def test_errors_and_watches_reach_callers_on_any_member(members):
    one, other, _ = (members.run(name, Bank()) for name in "abc")
    one.open("ann", 10)
    one.open("bob", 0)
    with other.balances.watch() as balances:
        assert next(balances) == {"ann": 10, "bob": 0}
        with pytest.raises(sqlite3.IntegrityError, match="CHECK") as raised:
            one.transfer("ann", "bob", 11)
        assert raised.value.sqlite_errorname == "SQLITE_CONSTRAINT_CHECK"
        for bank in one, other:
            assert with_options(bank, idempotency_key="k").transfer("ann", "bob", 3) == 1
        assert next(balances) == one.balances() == {"ann": 7, "bob": 3}


@pytest.mark.parametrize("damage", ["header", "pages", "missing"])
def test_a_damaged_database_is_repaired_from_the_others(members, damage):
    database, _ = start_filled(members)
    members.stop("c")
    path = members.file("c")
    with closing(sqlite3.connect(path)) as connection:
        (root,) = connection.execute(
            "SELECT rootpage FROM sqlite_master WHERE name = 't'"
        ).fetchone()
    with path.open("r+b") as file:
        file.seek(0 if damage == "header" else (root - 1) * 4096)
        file.write(b"\xaa" * 4096)
    if damage == "missing":
        path.unlink()
    repaired, counter = members.run("c", Database(), Counter())
    assert repaired.query(COUNT) == [(20, 60_000)]
    database.execute(INSERT)
    assert (repaired.query(COUNT), counter.read()) == ([(21, 63_000)], 20)
    assert repaired.query("PRAGMA integrity_check") == [("ok",)]


def test_a_full_disk_stops_only_its_member(members):
    (members.directory / "c").mkdir()
    with small_disk(members.directory / "c" / "machines", 8 * 2**20) as disk:
        try:
            database, _ = start_filled(members)
            filler = fill(disk)
            database.execute("INSERT INTO t VALUES (zeroblob(1000000))")
            health = members.replicas["c"].health
            wait_until_sync(lambda: "disk is full" in str(health().problems), TIMEOUT_S)
            database.execute(INSERT)
            filler.unlink()
            assert members.run("c", Database(), Counter())[0].query(COUNT) == [(22, 1_063_000)]
        finally:
            members.stop("c")


def test_a_difference_is_reported_with_its_table_and_rebuilt(members, monkeypatch):
    monkeypatch.setattr("consensus.services.checks.hashing.INTERVAL_MS_MAX", 1024)
    database, _ = start_filled(members)
    members.stop("c")
    with closing(sqlite3.connect(members.file("c"))) as connection, connection:
        connection.execute("DELETE FROM t WHERE rowid = 7")
    changed, _ = members.run("c", Database(), Counter())

    def is_reported():
        database.execute("SELECT 1")
        return "Database.t on " in str(members.replicas["a"].status().problems)

    wait_until_sync(is_reported, TIMEOUT_S)
    members.replicas["c"].rebuild()
    assert changed.query(COUNT) == [(20, 60_000)]


def test_the_member_works_during_long_commands_and_queries(members):
    running, finish = threading.Semaphore(0), threading.Event()

    class Slow(Database):
        migrations = ("CREATE TABLE t (a)",)
        query_timeout_s = 600

        @command
        def write(self):
            self.db.execute(INSERT)
            self.read()

        @query
        def read(self):
            self.db.execute(COUNT)
            running.release()
            finish.wait(TIMEOUT_S)
            return self.db.execute(COUNT).fetchone()

    slow, other, _ = (members.run(name, Slow()) for name in "abc")
    with ThreadPoolExecutor() as pool:
        reading = pool.submit(slow.read)
        assert running.acquire(timeout=TIMEOUT_S)
        slow.execute(INSERT)
        assert other.query(COUNT) == [(1, 3000)]
        writing = pool.submit(slow.write)
        assert all(running.acquire(timeout=TIMEOUT_S) for _ in "abc")
        assert with_options(other, consistency="serializable").query(COUNT) == [(1, 3000)]
        with pytest.raises(ReadFailed):
            with_options(other, consistency="serializable", timeout_s=0.1).read()
        assert not writing.done()
        finish.set()
        writing.result()
        assert reading.result() == (0, None)


def test_a_group_starts_from_a_file_and_exports_one(members, tmp_path):
    source, backup, exported = (tmp_path / name for name in ("a ?#.db", "backup", "out.db"))
    with closing(sqlite3.connect(source)) as connection:
        connection.executescript(
            f"""PRAGMA page_size = 1024; PRAGMA journal_mode = WAL; {Bank.migrations[0]};
                INSERT INTO accounts VALUES ('ann', 5), ('bob', 0)"""
        )
        with pytest.raises(ValueError, match="schema_version"):
            import_database(source, backup, Bank)
        import_database(source, backup, Bank, schema_version=1)
    bank, _ = [members.run(name, Bank(), Counter(), restore=backup) for name in "abc"][-1]
    bank.transfer("ann", "bob", 2)
    members.replicas["b"].backup(backup)
    export_database(backup, exported)
    with closing(sqlite3.connect(exported)) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert connection.execute("SELECT * FROM accounts").fetchall() == [("ann", 3), ("bob", 2)]
    import_database(exported, tmp_path / "again", Bank)
    for convert, arguments, reason in [
        (export_database, (backup, exported), "exists"),
        (export_database, (backup, tmp_path / "x", "Counter"), "name one of"),
        (import_database, (backup, tmp_path / "x"), "neither an intact SQLite file"),
        (import_database, (tmp_path / "missing", tmp_path / "x"), "No such file"),
    ]:
        with pytest.raises(StorageError, match=reason):
            convert(*arguments)
    assert not list(tmp_path.glob("x*"))


def test_an_import_for_another_class_is_repeated_with_that_class(members, tmp_path):
    class Notes(Database):
        pass

    dump = tmp_path / "notes.sql"
    dump.write_text("CREATE TABLE notes (text); INSERT INTO notes VALUES ('kept');", "utf-8")
    import_database(dump, tmp_path / "wrong")
    with pytest.raises(IncompatibleProgram, match=r"not of Notes.*again with --machine"):
        check_release(Notes(), tmp_path / "wrong")
    import_database(dump, tmp_path / "right", Notes)
    notes = [members.run(name, Notes(), restore=tmp_path / "right") for name in "abc"][-1]
    assert notes.query("SELECT * FROM notes") == [("kept",)]


def test_the_example_runs():
    output = subprocess.check_output([sys.executable, "-m", "examples.bank"], text=True, timeout=90)
    assert "rolled back" in output and "{'ann': 70, 'bob': 30}" in output
    assert "[('ann', 'bob', 30," in output
