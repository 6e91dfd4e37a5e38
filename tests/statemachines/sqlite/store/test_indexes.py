"""A member rebuilds the indexes that other versions of SQLite or Python have computed."""

import contextlib
import errno
import importlib
import signal
import sqlite3
import threading
from functools import partial

import pytest

from consensus import Position
from consensus.errors import DataDamaged, StorageError
from consensus.plugins import run_steps
from consensus.runtime.system.files import is_shortage
from statemachines.sqlite import Database
from statemachines.sqlite.store import indexes
from statemachines.sqlite.store.session import SessionSettings, StoreSession


@pytest.fixture
def threads():
    """The thread of each call of the SQL function ``fold``."""
    return []


@pytest.fixture
def use(monkeypatch, threads):
    """Return a function that changes the versions, and with them the results of ``fold``."""

    def fold(function, text):
        threads.append(threading.current_thread())
        return function(text)

    def compare(function, one, other):
        return (function(one) > function(other)) - (function(one) < function(other))

    def use_versions(function):
        def define_functions(functions):
            functions.create_function("fold", 1, lambda it: fold(function, it), deterministic=True)
            functions.create_collation("folded", partial(compare, function))

        monkeypatch.setattr(Folding, "define_functions", staticmethod(define_functions))
        monkeypatch.setattr(indexes, "VERSIONS", function.__name__)
        threads.clear()

    use_versions(str.lower)
    return use_versions


class Folding(Database):
    pass


def filled(drive, *schema):
    driver = drive(Folding)
    driver.execute(*schema, "INSERT INTO t (a) VALUES ('Maße'), ('Masse')")
    return driver


def is_intact(driver):
    return driver.machine.query("PRAGMA integrity_check") == [("ok",)]


@pytest.mark.parametrize(
    "schema",
    [
        ["CREATE TABLE t (a)", 'CREATE INDEX "i ""1" ON t (a, fold(a))'],
        ["CREATE TABLE t (a)", "CREATE INDEX nocase ON t (a) WHERE fold(a) = 'masse'"],
        ["CREATE TABLE t (a, b AS (fold(a)))", "CREATE INDEX i ON t (b)"],
        ["CREATE TABLE t (a PRIMARY KEY, b AS (fold(a)), UNIQUE (b, a)) WITHOUT ROWID"],
    ],
)
def test_other_versions_rebuild_an_index_once(drive, use, threads, schema):
    driver = filled(drive, *schema)
    before = driver.machine.state_hash()
    for function in str.casefold, str.lower:
        use(function)
        driver.restart()
        assert is_intact(driver) and driver.machine.state_hash() == before
        threads.clear()
        driver.restart()
        assert threads == []


@pytest.mark.parametrize("failing", [[], ["CREATE UNIQUE INDEX u ON t (fold(a))"]])
def test_the_indexes_of_a_snapshot_are_rebuilt_outside_the_event_loop(drive, use, threads, failing):
    source = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (fold(a))", *failing)
    snapshot = source.machine.snapshot()
    chunks = list(snapshot.chunks())
    snapshot.release()
    use(str.casefold)
    driver = drive(Folding)
    run_steps(driver.machine.restore_steps(chunks, Position(3, 1)))
    assert threads and threading.current_thread() not in threads
    count = "SELECT count(*) FROM t INDEXED BY i WHERE fold(a) = 'masse'"
    assert driver.execute(count) == [(2,)]


def duplicated(drive, use, caplog):
    """Return a database whose index ``u`` cannot be rebuilt."""
    schema = "CREATE INDEX i ON t (fold(a), a)", "CREATE UNIQUE INDEX u ON t (fold(a))"
    driver = filled(drive, "CREATE TABLE t (a)", *schema)
    use(str.casefold)
    driver.restart()
    (message,) = caplog.messages
    assert "the index 'u'" in message and "drop it, correct the rows" in message
    return driver


def test_new_duplicates_in_a_unique_index_can_be_corrected(drive, use, caplog):
    driver = duplicated(drive, use, caplog)
    driver.execute("DROP INDEX u")
    with pytest.raises(sqlite3.IntegrityError):
        driver.execute("CREATE UNIQUE INDEX u ON t (fold(a))")
    driver.execute("DELETE FROM t WHERE a = 'Maße'", "CREATE UNIQUE INDEX u ON t (fold(a))")
    assert is_intact(driver)


def test_the_old_versions_rebuild_what_the_new_ones_have_begun(drive, use, caplog):
    driver = duplicated(drive, use, caplog)
    use(str.lower)
    driver.restart()
    assert is_intact(driver)


@pytest.mark.parametrize("schema", ["UNIQUE", "PRIMARY KEY"])
def test_other_versions_rebuild_an_index_with_a_collation_of_the_machine(drive, use, schema):
    driver = drive(Folding)
    driver.execute(
        f"CREATE TABLE t (a COLLATE folded {schema})", "INSERT INTO t VALUES ('ß'), ('t'), ('u')"
    )
    use(str.casefold)
    driver.restart()
    assert driver.execute("SELECT a FROM t WHERE a = 'ß'") == [("ß",)]


def test_a_table_without_rowid_keeps_the_order_that_members_hash(drive, use):
    driver = drive(Folding)
    driver.execute(
        "CREATE TABLE t (a COLLATE folded PRIMARY KEY) WITHOUT ROWID",
        "INSERT INTO t VALUES ('ß'), ('t'), ('u')",
    )
    before = driver.machine.state_hash()
    use(str.casefold)
    driver.restart()
    assert driver.machine.state_hash() == before


@pytest.mark.parametrize("restores", [False, True])
@pytest.mark.parametrize("error", [None, OSError(errno.EMFILE, "no files")])
def test_an_error_of_this_host_leaves_no_outdated_index_in_use(drive, use, restores, error):
    def failing(_):
        raise error or importlib.import_module("absent_on_this_host")

    driver = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (fold(a))")
    snapshot = driver.machine.snapshot()
    data = b"".join(snapshot.chunks())
    snapshot.release()
    use(failing)
    with pytest.raises(StorageError, match="the SQL function fold raised") as raised:
        drive(Folding).machine.restore(data) if restores else driver.restart()
    assert is_shortage(raised.value) == isinstance(error, OSError)  # a restore then begins again
    use(str.casefold)
    driver.restart()
    assert is_intact(driver)


@pytest.mark.parametrize("key", ["fold(a)", "a COLLATE folded"])
def test_a_signal_during_a_rebuild_leaves_no_outdated_index_in_use(drive, use, key):
    def interrupted(text):
        if signals:
            signal.default_int_handler(signals.pop(), None)
        return text.casefold()

    signals = [signal.SIGINT]
    driver = filled(drive, "CREATE TABLE t (a)", f"CREATE INDEX i ON t ({key})")
    driver.execute(
        "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30000) "
        "INSERT INTO t SELECT 'row ' || i FROM n"
    )
    use(interrupted)
    try:
        driver.restart()
    except KeyboardInterrupt:  # ``sqlite3`` passes it on from a collation, but not from a function
        driver.restart()
    assert not signals and is_intact(driver)


@pytest.mark.slow
@pytest.mark.parametrize("error", [MemoryError, KeyboardInterrupt])
def test_a_function_cannot_hide_that_a_collation_has_failed(drive, monkeypatch, error):
    def number(text):
        try:
            return int(text[:5])
        except ValueError:  # this also clears the collation's exception
            return text

    def compare(one, other):
        if errors:
            raise errors.pop()
        return (one > other) - (one < other)

    def define_functions(functions):
        functions.create_function("number", 1, number, deterministic=True)
        functions.create_collation("plain", compare)

    errors = []
    monkeypatch.setattr(Folding, "define_functions", staticmethod(define_functions))
    driver = drive(Folding)
    driver.execute(  # so much that SQLite begins to sort before it has read all rows
        "CREATE TABLE t (a, b)",
        "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000) "
        "INSERT INTO t SELECT 'row ' || hex(zeroblob(10000)), '' || (i * 7919 % 2003) FROM n",
        "CREATE INDEX i ON t (b COLLATE plain, number(a))",
    )
    errors.append(error)
    monkeypatch.setattr(indexes, "VERSIONS", "other")
    with pytest.raises(StorageError) if error is MemoryError else contextlib.nullcontext():
        driver.restart()
    driver.restart()
    assert not errors and is_intact(driver)


def test_a_function_that_rejects_a_row_does_not_keep_the_database_closed(drive, use):
    driver = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (fold(a))")
    use(int)
    driver.restart()
    assert driver.execute("DROP INDEX i", "SELECT count(*) FROM t") == [(2,)]


@pytest.mark.parametrize("kind", ["INDEX", "UNIQUE INDEX"])
@pytest.mark.parametrize("error", [ValueError, MemoryError])
def test_a_collation_that_raises_leaves_its_index_as_it_was(drive, use, caplog, kind, error):
    def failing(text):
        raise error(text)

    driver = filled(drive, "CREATE TABLE t (a)", f"CREATE {kind} i ON t (a COLLATE folded)")
    driver.execute("INSERT INTO t VALUES ('z'), ('b')")
    use(failing)
    with pytest.raises(StorageError) if error is MemoryError else contextlib.nullcontext():
        driver.restart()
    assert "Ma" not in caplog.text
    driver.machine.close()
    use(str.lower)
    (path,) = driver.directory.glob("state-*.sqlite")
    with contextlib.closing(SessionSettings(Folding).connect(path)) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


def test_a_collation_that_raises_does_not_keep_a_large_database_closed(drive, use, caplog):
    driver = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (a COLLATE folded)")
    driver.execute(  # enough rows for SQLite to call the progress handler
        "WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 30000) "
        "INSERT INTO t SELECT 'row ' || i FROM n"
    )
    use(int)
    driver.restart()
    assert "(ValueError)" in caplog.text
    assert driver.execute("DROP INDEX i", "SELECT count(*) FROM t") == [(30_002,)]


@pytest.mark.parametrize("rows", [1, 60_000])
@pytest.mark.parametrize("restores", [False, True])
def test_text_that_a_collation_cannot_receive_does_not_keep_the_database_closed(
    drive, use, caplog, restores, rows
):
    driver = drive(Folding)
    driver.execute(
        "CREATE TABLE t (a, b)",
        "INSERT INTO t VALUES ('Maße', CAST(x'ff' AS TEXT)), ('Masse', 'text')",
        f"WITH n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) "
        "INSERT INTO t SELECT 'row ' || i, '' FROM n",
        "CREATE INDEX i ON t (fold(a), b COLLATE folded)",
    )
    snapshot = driver.machine.snapshot()
    data = b"".join(snapshot.chunks())
    snapshot.release()
    use(str.casefold)  # only now are the first two values of ``b`` compared
    if restores:
        (driver := drive(Folding)).machine.restore(data)
    else:
        driver.restart()
    assert "(UnicodeDecodeError)" in caplog.text
    assert driver.execute("DROP INDEX i", "SELECT count(*) FROM t") == [(rows + 2,)]


def test_a_rebuild_without_memory_leaves_no_outdated_index_in_use(drive, use, monkeypatch):
    def run(self, sql, *arguments, original=StoreSession.run, **options):
        if sql.startswith("REINDEX"):
            raise MemoryError  # as sqlite3 does for SQLITE_NOMEM
        return original(self, sql, *arguments, **options)

    driver = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (fold(a))")
    use(str.casefold)
    with monkeypatch.context() as patch, pytest.raises(MemoryError):
        patch.setattr(StoreSession, "run", run)
        driver.restart()
    driver.restart()
    assert is_intact(driver)


def test_new_duplicates_in_a_unique_constraint_can_be_corrected(drive, use, caplog):
    columns = "(a, b AS (fold(a)) UNIQUE)"
    driver = filled(drive, f"CREATE TABLE t {columns}")
    use(str.casefold)
    driver.restart()
    (message,) = caplog.messages
    with pytest.raises(sqlite3.OperationalError, match="cannot be dropped"):
        driver.execute(f"DROP INDEX {message.split("'")[1]}")
    assert "copy the correct rows to a new table" in message
    driver.execute(
        f"CREATE TABLE new_t {columns}",
        "INSERT INTO new_t SELECT a FROM t NOT INDEXED WHERE a != 'Maße'",
        "DROP TABLE t",
        "ALTER TABLE new_t RENAME TO t",
    )
    assert is_intact(driver)


def test_a_snapshot_with_a_broken_index_is_reported_as_damaged(drive, use):
    driver = filled(drive, "CREATE TABLE t (a)", "CREATE INDEX i ON t (fold(a))")
    ((root,),) = driver.execute("SELECT rootpage FROM sqlite_master WHERE name = 'i'")
    snapshot = driver.machine.snapshot()
    data = bytearray(b"".join(snapshot.chunks()))
    snapshot.release()
    data[(root - 1) * 4096 : root * 4096] = b"\xaa" * 4096
    use(str.casefold)
    with pytest.raises(DataDamaged):
        drive(Folding).machine.restore(bytes(data))
