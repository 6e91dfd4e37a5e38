"""The event loop attempts short calls. An attempt that is stopped has no effect."""

import asyncio

import pytest

from consensus import Replica
from consensus.machines import short_calls
from statemachines.sqlite import Database, dbapi
from statemachines.sqlite.store import batches, session, short
from tests.waiting import wait_until_sync

NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT ?) "
INSERT = f"INSERT INTO t {NUMBERS} SELECT i FROM n"
READ = f"{NUMBERS} SELECT max(i), (SELECT count(a) FROM t) FROM n"


class WithFunctions(Database):
    @classmethod
    def define_functions(cls, functions):
        functions.create_function("lower", 1, str.casefold, deterministic=True)
        functions.create_collation("equal", lambda *_: 0)


@pytest.fixture
def in_loop(monkeypatch):
    """Return, for each statement that a member begins, whether the event loop runs it."""

    def record(*arguments):
        places.append(short_calls.ATTEMPT.ends_s is not None)
        return execute(*arguments)

    places, execute = [], session.StoreSession.execute
    monkeypatch.setattr(session.StoreSession, "execute", record)
    monkeypatch.setattr(short, "RUNS_BEFORE_EXAMINATION", 0)
    monkeypatch.setattr(session, "ATTEMPT_S_MAX", 600)
    monkeypatch.setattr(short_calls, "ITERATION_S_MAX", 600)
    monkeypatch.setattr(short_calls, "STALL_S", 600)
    monkeypatch.setattr(batches, "_CHEAP_TRANSACTION_S", 600)
    return places


@pytest.fixture
def replica(tmp_path, in_loop, monkeypatch):
    """Return a member that attempts READ and INSERT, and stops them unless they are tiny."""

    def are_attempted():
        connection.execute(INSERT, [0]).execute(READ, [1])
        return in_loop[-2:] == [True, True]

    replica = Replica("127.0.0.1:1", engine="local")
    replica.database = replica.replicate(WithFunctions())
    with replica:
        replica.database.execute("CREATE TABLE t (a)")
        replica.connection = connection = dbapi.connect(replica, isolation_level=None)
        connection.executescript("BEGIN; DELETE FROM t; COMMIT")
        wait_until_sync(are_attempted, 60)
        monkeypatch.setattr(session, "ATTEMPT_S_MAX", -1)
        in_loop.clear()
        yield replica


def test_a_stopped_write_is_applied_once_and_then_stays_in_the_thread(replica, in_loop):
    for _ in range(2):
        assert replica.connection.execute(INSERT, [500]).rowcount == 500
    assert in_loop == [True, False, False]
    assert replica.connection.execute(READ, [500]).fetchall() == [(500, 1000)]
    assert in_loop[3:] == [True, False]


def test_a_stopped_statement_keeps_the_earlier_writes_of_its_transaction(replica, in_loop):
    cursor = replica.connection.executescript("BEGIN; INSERT INTO t VALUES (0)")
    cursor.execute(INSERT, [500]).execute("COMMIT")
    assert in_loop[:2] == [False, True]
    assert cursor.execute(READ, [1]).fetchall() == [(1, 501)]


def test_a_stopped_commit_keeps_its_lease(replica, in_loop, monkeypatch):
    monkeypatch.setattr(session, "ATTEMPT_S_MAX", 600)
    cursor = replica.connection.execute("BEGIN").execute(INSERT, [500])
    monkeypatch.setattr(session, "ATTEMPT_S_MAX", -1)
    cursor.execute("COMMIT")
    assert in_loop == [True, True, False]
    assert cursor.execute(READ, [1]).fetchall() == [(1, 500)]


def test_a_stopped_read_keeps_the_snapshot_of_its_transaction(replica, in_loop):
    cursor = replica.connection.executescript("BEGIN; SELECT * FROM t")
    replica.database.execute("INSERT INTO t VALUES (1)")
    assert cursor.execute(READ, [500]).fetchall() == [(500, 0)]
    assert in_loop[-2:] == [True, False]


def test_a_new_schema_needs_a_new_examination(replica, in_loop):
    replica.database.execute("CREATE INDEX i ON t (a)")
    replica.connection.execute(READ, [1])
    assert in_loop == [False, False]


def test_an_attempt_does_not_wait_for_the_writer(drive, monkeypatch):
    shared = drive().machine._raftyard_sqlite.directory.store.batches
    with shared.for_transaction(), monkeypatch.context() as patch:
        patch.setattr(short_calls.ATTEMPT, "ends_s", 0.0)
        for take in shared.take_writer, shared.for_transaction().__enter__:
            with pytest.raises(short_calls.NeedsThread):
                take()


def test_only_statements_that_can_be_stopped_pass_the_examination(drive):
    member = drive(WithFunctions)
    member.execute(
        "CREATE TABLE t (a)",
        "CREATE VIRTUAL TABLE f USING fts5 (a)",
        "CREATE TRIGGER g AFTER UPDATE ON t BEGIN SELECT lower(new.a); END",
    )
    expected = {
        "SELECT upper(a), count(*) FROM t WHERE a = 1 ORDER BY a": True,
        "INSERT INTO t VALUES (current_timestamp) RETURNING a": True,
        "SELECT count(*) FROM t": False,
        "DELETE FROM t": False,
        "SELECT instr(a, a) FROM t": False,
        "SELECT lower(a) FROM t": False,
        "SELECT a FROM t ORDER BY a COLLATE equal": False,
        "SELECT * FROM f": False,
        "UPDATE t SET a = 1": False,
    }
    store = member.machine._raftyard_sqlite.directory.store
    assert {sql: store._examine(sql, []).result(60) for sql in expected} == expected


def test_an_override_of_a_method_of_the_store_stays_in_its_thread():
    class Hooked(Database):
        def begin_batch(self):
            super().begin_batch()

    assert WithFunctions()._raftyard_short_calls() and not Hooked()._raftyard_short_calls()


async def test_attempts_leave_the_loop_time_for_other_work(monkeypatch):
    durations = [1.0]
    monkeypatch.setattr(short_calls, "monotonic", lambda: sum(durations))
    calls = short_calls.ShortCalls(None, {})
    for duration_s, continues in (0.03, True), (0.5, False):
        calls.attempt(durations.append, duration_s)
        assert not calls.has_time
        await asyncio.sleep(0)
        assert calls.has_time == continues
    durations.append(10)
    assert calls.has_time
