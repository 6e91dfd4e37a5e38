"""A long query delays only the calls of its member, and runs once."""

import asyncio
import contextlib
import sqlite3
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from consensus import (
    MethodMachine,
    Node,
    SyncClient,
    command,
    proxy,
    query,
    with_options,
)
from consensus.client.connection import ClientConnection
from consensus.engines.local import LocalEngine
from consensus.errors import ReadFailed, Stopped
from consensus.machines import memory_queries
from consensus.machines.signatures.slow_calls import SLOW_CALL_S
from consensus.types import Consistency, Position
from tests.waiting import wait_until_sync

WAIT_S = 60
hooks = SimpleNamespace()


class Sales(MethodMachine):
    def __init__(self):
        self.count = 0

    @command
    def sell(self) -> int:
        self.count += 1
        return self.count

    @command
    def audit(self) -> None:
        hooks.block()

    @query
    def total(self) -> int:
        return self.count

    @query
    def report(self, fails: bool = False) -> tuple[int, int]:
        before = self.count
        hooks.block()
        if fails:
            raise KeyError("no report")
        return before, self.count

    @query
    def call_hook(self) -> int:
        return hooks.call()


@pytest.fixture(autouse=True)
def blocker():
    """``hooks.block`` counts its calls in ``runs``, and returns after ``may_end``."""
    state = SimpleNamespace(runs=0, began=threading.Event(), may_end=threading.Event())

    def block():
        state.runs += 1  # raftyard: allow
        state.began.set()
        state.may_end.wait(WAIT_S)

    hooks.block = block
    yield state
    state.may_end.set()


@pytest.fixture
def pool(blocker):
    with ThreadPoolExecutor(4) as threads:
        yield threads
        blocker.may_end.set()


@pytest.fixture
def start(start_members, blocker):
    def start_sales(names="a"):
        members = start_members(names, Sales, lambda each: each.total(), timeout_s=WAIT_S)
        return [SimpleNamespace(**vars(each), sales=each.ledger) for each in members]

    yield start_sales
    blocker.may_end.set()


def test_a_long_query_runs_once_while_its_group_and_its_client_go_on(start, pool, blocker):
    members = start("abc")
    members[0].replica.transfer_leadership("a")
    with SyncClient([each.address for each in members]) as client:
        sales = proxy(client, Sales, timeout_s=WAIT_S)
        report = pool.submit(sales.report)
        assert blocker.began.wait(WAIT_S)
        assert members[1].sales.sell() == 1  # the leader's event loop runs
        assert (sales.sell(), sales.total()) == (2, 2)  # on another member
        assert not report.done()
        blocker.may_end.set()
        assert report.result() == (0, 0)
    assert blocker.runs == 1 and members[0].sales.total() == 2


@pytest.mark.parametrize("fails", [False, True])
def test_a_long_query_in_its_callers_thread_runs_once(start, pool, blocker, fails):
    (member,) = start()
    block, caller = hooks.block, []
    hooks.block = lambda: threading.get_ident() in caller and block()
    local = with_options(member.sales, consistency="serializable")

    def report():
        caller.append(threading.get_ident())
        while True:
            try:
                outcome = local.report(fails)
            except KeyError as error:
                outcome = error.args
            if blocker.runs:
                return outcome

    reported = pool.submit(report)
    assert blocker.began.wait(WAIT_S)
    slow_from_s = time.monotonic() + SLOW_CALL_S
    hooks.block = block
    sold = pool.submit(member.sales.sell)
    node = member.replica._get_dispatcher().route.node
    wait_until_sync(lambda: node.unapplied() and node.queries.long_query(), WAIT_S)
    # ``long_query`` counts from the call, and the metric from the later start of the method.
    wait_until_sync(lambda: time.monotonic() > slow_from_s, WAIT_S)
    assert member.replica.status().engine.leader == "a" and not sold.done()
    blocker.may_end.set()
    assert reported.result() == (("no report",) if fails else (0, 0))
    assert sold.result() == 1 and blocker.runs == 1
    assert 'kind="query",machine="Sales",method="report"} 1.0' in member.replica.metrics()


@pytest.mark.slow
def test_an_endless_query_fails_the_readiness_but_not_the_stop(start, blocker, caplog):
    (member,) = start()
    member.sales.sell()

    def has_begun():
        with pytest.raises(ReadFailed):
            with_options(member.sales, timeout_s=0.2).report()
        return blocker.runs

    wait_until_sync(has_begun, WAIT_S)
    wait_until_sync(lambda: member.replica.status().problems, WAIT_S)
    health = member.replica.health()
    assert health.live and not health.ready and "Sales.report" in health.problems[0]
    assert "Sales.report" in caplog.text
    with pytest.raises(ReadFailed, match=r"Sales\.report is still running"):
        with_options(member.sales, timeout_s=0.2, consistency="serializable").total()
    member.replica.stop()
    assert blocker.runs == 1


def test_a_slow_command_is_named(start, blocker, caplog):
    (member,) = start()
    hooks.block = lambda: blocker.may_end.wait(SLOW_CALL_S * 1.1)
    member.sales.audit()
    assert "a command was slow" in caplog.text and "Sales.audit" in caplog.text
    assert 'kind="command",machine="Sales",method="audit"} 1.0' in member.replica.metrics()


@contextlib.asynccontextmanager
async def reporting_node(blocker):
    """Yield a node with one sale, and the task of a report that has begun."""
    async with Node(Sales(), LocalEngine()) as node:
        await node.propose(Sales.encode("sell"))
        report = asyncio.create_task(node.query(Sales.encode("report"), timeout_s=WAIT_S))
        await asyncio.to_thread(blocker.began.wait, WAIT_S)
        yield node, report


async def test_commands_snapshots_and_hashes_wait_for_a_query(blocker):
    async with reporting_node(blocker) as (node, report):
        calls = node.propose(Sales.encode("sell")), node.take_snapshot(), node.compute_state_hash()
        tasks = [*map(asyncio.create_task, (*calls, node.between_batches()))]
        done, _ = await asyncio.wait(tasks, timeout=0.1)
        blocker.may_end.set()
        assert not done and await report == (1, 1)
        sold, (_, snapshot), *_ = await asyncio.gather(*tasks)
        snapshot.release()
        assert sold.result == 2


async def test_a_restore_waits_for_a_query(blocker):
    empty = [*Sales().snapshot().chunks()]
    async with reporting_node(blocker) as (node, report):
        steps = node.restore_steps(Position(1, 1), empty)
        awaited = next(steps)
        assert not awaited.done()
        blocker.may_end.set()
        assert await report == (1, 1)
        await asyncio.wrap_future(awaited)
        list(steps)
        assert await node.query(Sales.encode("total"), Consistency.SERIALIZABLE) == 0


async def test_a_waiting_query_is_refused_if_the_state_has_become_unusable(blocker, monkeypatch):
    async with reporting_node(blocker) as (node, report):
        total = asyncio.create_task(node.query(Sales.encode("total"), Consistency.SERIALIZABLE))
        await asyncio.sleep(0)

        def refuse():
            raise ReadFailed("a command has failed")

        monkeypatch.setattr(node, "check_state", refuse)
        blocker.may_end.set()
        assert await report == (1, 1)
        with pytest.raises(ReadFailed, match="a command has failed"):
            await total


async def test_a_stop_ends_the_call_of_a_running_query(blocker):
    async with reporting_node(blocker) as (_, report):
        pass
    with pytest.raises(Stopped):
        await report


@pytest.mark.parametrize("needs", ["loop", "connection"])
async def test_a_query_that_needs_the_event_loop_runs_there(needs, monkeypatch):
    monkeypatch.setattr(memory_queries, "REPEATED_S_MAX", WAIT_S)
    with contextlib.closing(sqlite3.connect(":memory:")) as connection:
        hooks.call = {
            "loop": lambda: int(asyncio.get_running_loop().is_running()),
            "connection": lambda: connection.execute("SELECT 1").fetchone()[0],
        }[needs]
        async with Node(Sales(), LocalEngine()) as node:
            assert [await node.query(Sales.encode("call_hook")) for _ in range(3)] == [1, 1, 1]


async def test_a_query_with_an_error_of_its_own_stays_outside_the_event_loop():
    threads = defaultdict(int)

    def fail():
        threads[threading.get_ident()] += 1
        raise KeyError

    hooks.call = fail
    async with Node(Sales(), LocalEngine()) as node:
        for _ in range(5):
            with pytest.raises(KeyError):
                await node.query(Sales.encode("call_hook"))
    assert threads[threading.get_ident()] <= 1


async def test_a_query_is_sent_with_its_whole_timeout(monkeypatch):
    connection, sent = ClientConnection("http://127.0.0.1:1", has_alternatives=True), []

    async def record(fields, *_):
        sent.append(fields[:4])

    monkeypatch.setattr(connection, "_request", record)
    for election_timeout_s in 1, 6:
        connection._member = {"election_timeout_s": election_timeout_s}
        await connection.query(b"", Consistency.LINEARIZABLE, 15)
    assert sent == [["query", 15, "linearizable", 7.5], ["query", 15, "linearizable", 12]]


@pytest.mark.slow
def test_a_serializable_query_continues_on_a_member_without_a_leader(start, pool, blocker):
    alone, stopped = start("ab")
    (other,) = start("c")
    other.sales.sell()  # another state shows which member answers
    with SyncClient([alone.address, other.address]) as client:
        sales = proxy(client, Sales, timeout_s=WAIT_S, consistency="serializable")
        current = client._get_dispatcher().route._current
        report = pool.submit(sales.report)
        assert blocker.began.wait(WAIT_S)
        stopped.replica.stop()
        wait_until_sync(lambda: current.place == 1, WAIT_S)
        assert sales.total() == 1
        blocker.may_end.set()
        assert report.result() == (0, 0)
    assert blocker.runs == 1
