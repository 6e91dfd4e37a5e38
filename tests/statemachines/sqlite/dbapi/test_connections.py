"""Attributes and parameters of the driver's connections, and what an abandoned one releases."""

import asyncio
import collections
import gc
import sqlite3
import subprocess
import sys
import threading
import weakref
from contextlib import closing, suppress

import pytest

from consensus import Replica, command
from consensus.runtime.releases import RELEASE_0_3
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.parameters import by_name
from tests.interop import free_ports
from tests.statemachines.sqlite.members import TIMEOUT_S

STARTED = threading.Event()
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT started() UNION ALL SELECT i FROM n) SELECT max(i) FROM n"


class Small(Database):
    result_bytes_max = 10_000
    statement_steps_max = 10**15

    @command
    def delete_or_give_up(self):
        with suppress(sqlite3.DataError):
            self.db.execute("DELETE FROM t RETURNING v")

    @classmethod
    def define_functions(cls, functions):
        super().define_functions(functions)
        functions.create_function("started", 0, STARTED.set)


@pytest.fixture
def replica(tmp_path):
    peer, client = (f"127.0.0.1:{port}" for port in free_ports(2))
    replica = Replica(peer, directory=tmp_path / "member", client_address=client)
    replica.database, replica.url = replica.replicate(Small()), f"raftyard://{client}/Small"
    with replica:
        replica.database.execute("CREATE TABLE t (v UNIQUE)")
        yield replica


@pytest.fixture
def connect(replica):
    """A lease outlasts the test, so a writer succeeds only if the last holder has released it."""
    return lambda **options: dbapi.connect(replica.database, lease_s=3600, **options)


def stored(replica):
    return [value for (value,) in replica.database.query("SELECT v FROM t ORDER BY v")]


def write(replica, value):
    with closing(dbapi.connect(replica.database, timeout=TIMEOUT_S)) as connection, connection:
        connection.execute("INSERT INTO t VALUES (?)", [value])


@pytest.mark.parametrize("transactions", ["serializable", "sqlite3"])
def test_autocommit_decides_when_a_transaction_begins(replica, connect, transactions):
    connection = connect(transactions=transactions, autocommit=False)
    connection.execute("SELECT 1")
    assert connection.in_transaction
    connection.execute("INSERT INTO t VALUES (1)")
    connection.executescript("INSERT INTO t VALUES (2)")
    assert stored(replica) == []
    connection.autocommit = True
    connection.execute("INSERT INTO t VALUES (3)")
    assert stored(replica) == [1, 2, 3]
    with pytest.raises(ValueError, match="autocommit must be"):
        connection.autocommit = "sometimes"


def test_a_refusal_speaks_of_transactions(connect):
    with pytest.raises(dbapi.NotSupportedError, match="read it outside a transaction"):
        connect().execute("INSERT INTO t SELECT * FROM pragma_page_count")


def test_text_factory_applies_to_text_only(connect):
    connection = connect()
    connection.text_factory = lambda data: [data]
    assert connection.execute("SELECT 'ä', x'00', 1").fetchall() == [([b"\xc3\xa4"], b"\0", 1)]


def test_only_the_parameters_that_a_statement_names_reach_the_log(replica, connect, tmp_path):
    with connect() as connection:
        connection.execute("INSERT INTO t VALUES (:v) -- :key", {"v": "named", "key": "hunter2"})
        connection.execute("INSERT INTO t VALUES (:v)", collections.defaultdict(lambda: "default"))
        with pytest.raises(dbapi.ProgrammingError, match="uses 1, and there are 2"):
            connection.execute("INSERT INTO t VALUES (?)", ["surplus", "hunter2"])
    assert stored(replica) == ["default", "named"]
    data = b"".join(path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())
    assert b"INSERT INTO t VALUES (:v)" in data and b"hunter2" not in data


@pytest.mark.parametrize(
    ("sql", "values", "expected"),
    [
        ("SELECT :a, @b, :a, ':c', $d::e(f)", (1, 2, 3), (1, 2, 1, ":c", 3)),
        ("SELECT :a, ?, :a, @a", (1, 2, 3), (1, 2, 1, 3)),
        ("SELECT ?2, :ä, 4 AS a$b /* :c */", (1, 2, 3), (2, 3, 4)),
    ],
)
def test_a_sequence_for_named_placeholders_works_in_all_versions(sql, values, expected):
    changed, (parameters,) = by_name(sql, [values])
    assert isinstance(parameters, dict) or not (":a," in changed or ":ä" in changed)
    with closing(sqlite3.connect(":memory:")) as plain:
        assert plain.execute(changed, parameters).fetchone() == expected


def test_rows_before_a_wrong_parameter_stay_in_the_transaction(connect):
    connection = connect()
    with pytest.raises(dbapi.ProgrammingError, match="not supported"):
        connection.executemany("INSERT INTO t VALUES (?)", [[1], [object()], [3]])
    assert connection.execute("SELECT v FROM t").fetchall() == [(1,)]


def test_a_write_whose_rows_are_too_large_has_no_effect(replica, connect):
    replica.database.execute("INSERT INTO t VALUES (zeroblob(20000))")
    with connect() as connection:
        connection.execute("INSERT INTO t VALUES (1)")
        with pytest.raises(dbapi.DataError):
            connection.execute("DELETE FROM t RETURNING v")
        connection.execute("INSERT INTO t SELECT count(*) FROM t")
    with pytest.raises(dbapi.DataError):
        replica.database.execute("DELETE FROM t RETURNING v")
    replica.database.delete_or_give_up()
    assert replica.database.query("SELECT length(v) FROM t ORDER BY v") == [(1,), (1,), (20000,)]


def test_a_blob_and_the_trace_follow_sqlite3(replica, connect):
    def results(connection):
        trace = []
        connection.set_trace_callback(trace.append)
        with connection:
            connection.execute("INSERT INTO t VALUES (zeroblob(8))")
        connection.set_trace_callback(None)
        with connection.blobopen("t", "v", 1) as blob:
            blob.seek(1)
            blob.write(b"\xff\0a")
            blob[4::2], blob[-1] = b"xy", 7
            seen = blob.read(2), blob.tell(), blob[1], blob[1:7:2], len(blob)
        return trace, seen, connection.in_transaction, list(connection.execute("SELECT v FROM t"))

    with closing(sqlite3.connect(":memory:")) as theirs:
        theirs.execute("CREATE TABLE t (v)")
        assert results(connect(transactions="sqlite3")) == results(theirs)


@pytest.mark.parametrize(("is_active", "expected"), [(True, [(1,)]), (False, [])])
def test_or_fail_keeps_earlier_rows_after_the_activation(drive, is_active, expected):
    driver = drive()
    driver.execute("CREATE TABLE t (v UNIQUE)")
    if not is_active:
        driver.machine._raftyard_adapter.time.release = RELEASE_0_3
    statement = ["INSERT OR FAIL INTO t VALUES (1), (1)", [], False]
    arguments = {"ticket": None, "statement": statement, "foreign_keys": None, "types": False}
    driver.apply([("transaction_autocommit", arguments)])
    assert driver.execute("SELECT v FROM t") == expected


async def test_tasks_that_share_a_connection_lose_no_write(replica):
    connection = dbapi.connect_async(replica.database)

    async def add(value):
        await connection.execute("INSERT INTO t VALUES (?)", [value])
        await connection.commit()

    await asyncio.gather(*map(add, range(20)))
    assert stored(replica) == list(range(20))


async def test_a_cancelled_statement_is_interrupted_and_frees_the_writers(replica):
    STARTED.clear()
    connection = dbapi.connect_async(replica.database, lease_s=3600, timeout=3600)
    await connection.execute("INSERT INTO t VALUES (1)")
    running = asyncio.create_task(connection.execute(ENDLESS))
    assert await asyncio.to_thread(STARTED.wait, TIMEOUT_S)
    running.cancel()
    await asyncio.to_thread(write, replica, 2)
    with pytest.raises(dbapi.OperationalError, match="interrupted"):
        await connection.commit()
    assert stored(replica) == [2]


def test_a_rollback_in_the_thread_of_the_member_does_not_block(replica, connect):
    connection = connect()
    connection.execute("INSERT INTO t VALUES (1)")

    async def roll_back():  # as the garbage collector does for a pool
        connection.rollback()

    replica._get_dispatcher().portal.run(roll_back())
    write(replica, 2)
    assert stored(replica) == [2]


def test_the_driver_keeps_no_stopped_member_in_memory(tmp_path):
    replica = Replica("127.0.0.1:1", engine="local")
    replica.replicate(Database())
    with replica:
        dbapi.connect(replica).execute("CREATE TABLE t (v)")
        dispatcher = weakref.ref(replica._get_dispatcher())
    del replica
    gc.collect()
    assert dispatcher() is None


ENDINGS = {
    "open": ("insert()", []),
    "committed by an earlier exit handler": ("handlers.append(connection.commit); insert()", [1]),
    "in a worker": (
        "worker = multiprocessing.get_context('fork').Process(target=insert)\n"
        "worker.start(); worker.join()",
        [],
    ),
    "closed by a forked child": (
        "insert()\n"
        "if not os.fork(): connection.close(); sys.exit()\n"
        "os.wait(); connection.commit()",
        [1],
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_process_that_ends_releases_only_its_own_lease(replica, ending):
    code, committed = ENDINGS[ending]
    program = f"""
import atexit, multiprocessing, os, sys
handlers = []
atexit.register(lambda: [handler() for handler in handlers])
from statemachines.sqlite import dbapi
dbapi.cleanup._EXIT_WAIT_S = {TIMEOUT_S}
connection = dbapi.connect({replica.url!r}, lease_s=3600)
def insert(): connection.execute("INSERT INTO t VALUES (1)")
{code}
"""
    words = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", program]
    done = subprocess.run(words, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    write(replica, 2)
    assert stored(replica) == [*committed, 2]
