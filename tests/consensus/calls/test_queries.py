"""Queries that run in the threads of their callers, and batches of queries."""

import asyncio
import contextlib
import signal
import sqlite3
import sys
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import MethodMachine, Refused, Replica, command, query, with_options
from consensus.calls.member import queries
from consensus.errors import ReadFailed, Stopped
from consensus.launcher.ports import free_addresses
from consensus.machines.queries.threads import TOGETHER_MIN, QueryThreads
from consensus.runtime.concurrency import turns
from statemachines import Database
from tests.waiting import wait_until_sync

WAIT_S = 30
ENDLESS = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n"


class Hooks:
    """What the methods of ``Pair`` call between their two halves."""

    command = query = staticmethod(lambda: None)


class Pair(MethodMachine):
    def __init__(self):
        self.left = self.right = 0

    @command
    def increase(self) -> int:
        self.left += 1
        Hooks.command()
        self.right += 1
        return self.right

    @query
    def both(self) -> tuple[int, int, int]:
        left = self.left
        Hooks.query()
        return left, self.right, threading.get_ident()

    @query
    def half(self, number: int) -> list[int]:
        if number % 2:
            raise Refused(str(number)) if number % 4 == 1 else KeyError(number)
        return [number // 2]

    @query
    def many(self) -> list[int]:
        return list(range(200_000))


class Tally(MethodMachine):
    def __init__(self):
        self.counts = defaultdict(int)

    @query
    def count(self, key: str) -> tuple[int, int]:
        return len(self.counts), self.counts[key]


def local(proxy, **options):
    return with_options(proxy, consistency="serializable", **options)


@pytest.fixture(autouse=True)
def no_pause_after_failed_attempts(monkeypatch):
    monkeypatch.setattr(queries, "WASTED_SHARE", 1)


@pytest.fixture
def pool():
    with ThreadPoolExecutor(4) as threads:
        yield threads


@pytest.fixture
def start(tmp_path):
    with contextlib.ExitStack() as running:

        def start_replica(machine, members=1):
            peers = dict(zip("abc", free_addresses(members), strict=False))
            replica = Replica("a", peers, tmp_path / "a")
            proxy = replica.replicate(machine)
            return running.enter_context(replica), proxy

        yield start_replica


@pytest.fixture
def pair(start):
    replica, proxy = start(Pair())
    proxy.increase()
    return replica, proxy


def read_here(proxy):
    """Repeat ``both`` until it has run in this thread; return the two values."""
    seen = []

    def is_here():
        seen[:] = local(proxy).both()
        return seen[2] == threading.get_ident()

    wait_until_sync(is_here, WAIT_S)
    return tuple(seen[:2])


def test_a_query_in_the_calling_thread_sees_the_callers_writes(pair, pool):
    def write_and_read():
        for _ in range(20):
            value = pair[1].increase()
            assert read_here(pair[1]) == (value, value)

    pool.submit(write_and_read).result()


def test_a_linearizable_query_is_not_answered_by_its_caller(pair, pool):
    threads = pool.submit(lambda: {pair[1].both()[2] for _ in range(50)} - {threading.get_ident()})
    assert len(threads.result()) == 1


def test_a_query_does_not_begin_within_a_command(pair, pool, monkeypatch):
    replica, proxy = pair
    began, may_end = threading.Event(), threading.Event()
    monkeypatch.setattr(Hooks, "command", lambda: (began.set(), may_end.wait(WAIT_S)))
    written = pool.submit(proxy.increase)
    assert began.wait(WAIT_S)
    read = pool.submit(local(proxy).both)
    wait_until_sync(lambda: read.done() or replica._get_dispatcher().portal.has_jobs, WAIT_S)
    may_end.set()
    assert read.result()[:2] == (2, 2) and written.result() == 2


def test_a_command_does_not_begin_within_a_query(pair, pool, monkeypatch):
    _, proxy = pair
    applied, written = threading.Event(), []

    def write_meanwhile():
        if threading.current_thread().name != "replica a":
            written.append(pool.submit(proxy.increase))
            applied.wait(0.3)  # in vain

    monkeypatch.setattr(Hooks, "query", write_meanwhile)
    monkeypatch.setattr(Hooks, "command", applied.set)
    assert pool.submit(read_here, proxy).result() == (1, 1)
    assert written[0].result() == 2


@pytest.mark.parametrize("blocking", [True, False])
def test_a_query_cannot_call_a_proxy(pair, pool, monkeypatch, blocking):
    _, proxy = pair
    threads = set()

    def call():
        threads.add(threading.get_ident())
        if blocking or asyncio._get_running_loop():
            proxy.increase()
        asyncio.run(proxy.increase.aio())

    def has_failed_here():
        with pytest.raises(RuntimeError, match="cannot call a proxy"):
            local(proxy).both()
        return threading.get_ident() in threads

    monkeypatch.setattr(Hooks, "query", call)
    pool.submit(wait_until_sync, has_failed_here, WAIT_S).result()
    assert proxy.increase() == 2


def test_an_interrupted_query_gives_the_turn_back(pair, pool, monkeypatch):
    def interrupt():
        if threading.current_thread().name != "replica a":
            raise KeyboardInterrupt

    monkeypatch.setattr(Hooks, "query", interrupt)
    assert type(pool.submit(read_here, pair[1]).exception()) is KeyboardInterrupt
    assert pair[1].increase() == 2


def test_the_main_thread_runs_no_query_that_a_signal_handler_could_interrupt(pair, monkeypatch):
    monkeypatch.setattr(turns, "_OTHER_SIGNALS", (signal.SIGUSR1,))  # pytest has handlers
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        assert read_here(pair[1]) == (1, 1)
        signal.signal(signal.SIGUSR1, lambda *_: pair[1].increase())
        assert threading.get_ident() not in {local(pair[1]).both()[2] for _ in range(100)}
    finally:
        signal.signal(signal.SIGUSR1, signal.SIG_DFL)
        signal.signal(signal.SIGINT, before)


def test_errors_and_large_results_are_those_of_the_member(pair, pool, monkeypatch):
    def call():
        proxy = local(pair[1])
        for _ in range(3):
            with pytest.raises(Refused, match="1"):
                proxy.half(1)
            with pytest.raises(KeyError):
                proxy.half(3)
            with pytest.raises(RuntimeError, match=r"sys\.exit"):
                proxy.both()
            assert len(proxy.many()) == 200_000

    monkeypatch.setattr(Hooks, "query", sys.exit)
    pool.submit(call).result()


def test_a_query_adds_no_key_to_a_defaultdict(start, pool):
    replica, tally = start(Tally())
    replica.wait_ready()
    assert set(pool.map(local(tally).count, "abcdefgh" * 10)) == {(0, 0)}


def test_a_member_without_state_and_a_stopped_member_answer_nothing(start, pool):
    replica, proxy = start(Pair(), members=3)

    async def read_together():
        calls = [local(proxy, timeout_s=0.05).both.aio() for _ in range(5)]
        calls += [with_options(proxy, timeout_s=0.05).both.aio() for _ in range(5)]
        return {*map(type, await asyncio.gather(*calls, return_exceptions=True))}

    for error in ReadFailed, Stopped:
        reads = [pool.submit(local(proxy, timeout_s=0.05).both) for _ in range(8)]
        assert {type(each.exception()) for each in reads} == {error}
        assert asyncio.run(read_together()) == {error}
        replica.stop()


@pytest.mark.parametrize("consistency", ["linearizable", "serializable"])
@pytest.mark.slow_variants
def test_each_query_of_a_batch_has_its_own_outcome(pair, consistency):
    proxy = with_options(pair[1], consistency=consistency)

    async def read():
        calls = [proxy.many.aio(), *map(proxy.half.aio, range(1200))]
        return await asyncio.gather(*calls, return_exceptions=True)

    many, *halves = asyncio.run(read())
    assert len(many) == 200_000
    assert halves[::2] == [[number] for number in range(600)]
    assert [str(each) for each in halves[1::4]] == [*map(str, range(1, 1200, 4))]
    assert {*map(type, halves[3::4])} == {KeyError}


def test_stopping_ends_a_waiting_batch(start):
    replica, proxy = start(Pair(), members=3)

    async def read():
        calls = asyncio.gather(*(proxy.both.aio() for _ in range(5)), return_exceptions=True)
        await replica.status.aio()
        await asyncio.to_thread(replica.stop)
        return await calls

    assert {*map(type, asyncio.run(read()))} == {Stopped}


@pytest.fixture
def database(start):
    _, proxy = start(Database())
    proxy.batch(["CREATE TABLE t (k PRIMARY KEY, v)", "INSERT INTO t VALUES (1, 0), (2, 0)"])
    return proxy


def test_a_slow_statement_does_not_hold_back_its_batch(database):
    async def read():
        query = local(database, timeout_s=600).query.aio
        slow = asyncio.ensure_future(query(ENDLESS))
        calls = [query("SELECT ?", [number]) for number in range(20)]
        *rows, error = await asyncio.gather(*calls, query("SELEC"), return_exceptions=True)
        assert rows == [[(number,)] for number in range(20)]
        assert isinstance(error, sqlite3.OperationalError)
        assert slow.cancel()

    asyncio.run(read())


def test_slow_statements_end_with_their_timeout(database, pool):
    query = local(database, timeout_s=0.05).query

    async def read():
        return await asyncio.gather(query.aio(ENDLESS), query.aio(ENDLESS), return_exceptions=True)

    for _ in range(3):
        assert type(pool.submit(query, ENDLESS).exception()) is ReadFailed
    assert [*map(type, asyncio.run(read()))] == [ReadFailed, ReadFailed]


def test_statements_in_the_calling_thread_see_whole_commands(database, pool, monkeypatch):
    answered_here, answer_here = [], queries.MemberQueries.answer_here

    def record(*args):
        answered_here.extend(answer := answer_here(*args))
        return answer

    def write_and_read():
        for _ in range(30):
            database.batch([f"UPDATE t SET v = v + 1 WHERE k = {key}" for key in (1, 2)])
            (least,) = database.query("SELECT min(v) FROM t")[0]
            for _ in range(10):
                (left,), (right,) = local(database).query("SELECT v FROM t")
                assert left == right >= least

    monkeypatch.setattr(queries.MemberQueries, "answer_here", record)
    for each in [pool.submit(write_and_read) for _ in range(2)]:
        each.result()
    database.execute("ALTER TABLE t ADD COLUMN w DEFAULT 7")

    def has_new_column():
        rows = local(database).query("SELECT * FROM t")
        assert rows == [(1, 60, 7), (2, 60, 7)]
        with pytest.raises(sqlite3.NotSupportedError):
            local(database).query("DELETE FROM t")
        return rows in answered_here

    pool.submit(wait_until_sync, has_new_column, WAIT_S).result()


def test_a_query_that_arrives_during_a_shared_view_does_not_use_it():
    began, may_end, views = threading.Event(), threading.Event(), []

    @contextlib.contextmanager
    def view():
        views.append("shared")
        began.set()
        may_end.wait(WAIT_S)
        yield
        views.clear()

    async def read():
        threads = QueryThreads(lambda _: "own", 1, lambda _: views[-1], view)
        first = [threads.submit(number) for number in range(TOGETHER_MIN)]
        await asyncio.to_thread(began.wait, WAIT_S)
        late = threads.submit(None)
        may_end.set()
        answers = await asyncio.gather(*first, late)
        threads.close()
        return answers

    assert asyncio.run(read())[-1] == "own"
