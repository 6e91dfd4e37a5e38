"""A command costs work only for the watchers, subscribers and standbys that it concerns."""

import asyncio
import itertools
import json
from collections import Counter
from types import SimpleNamespace

import pytest

from consensus import MachineSet, MethodMachine, Node, command, context, proxy, query
from consensus.calls import wakeups
from consensus.calls.links import ANY_INDEX, Poll
from consensus.calls.member import watches
from consensus.calls.member.polls import Polls
from consensus.engines.local import LocalEngine
from consensus.errors import Halted
from consensus.member.member import GroupMember
from consensus.services.events.consumers import encode_command
from consensus.services.events.history import EventHistory
from consensus.statemachine import run_steps
from consensus.types import Position
from statemachines import Map
from tests.consensus.calls.ledger import Ledger
from tests.waiting import wait_until

WAIT_S = 60
SIZES = pytest.mark.parametrize("size", [30, 300])


class Settings(Map):
    @command
    def clear(self) -> None:
        self.reset()


class Clock(MethodMachine):
    @command
    def tick(self) -> None: ...

    @query
    def read(self) -> float:
        return context.time()


def machines():
    return MachineSet(Ledger=Ledger(), Map=Map(), Settings=Settings(), Clock=Clock())


class Member:
    """A node with waiting polls, and the counts of its work for them."""

    def __init__(self, node):
        self.node, self.polls, self.tasks = node, Polls(), []
        self.counts, self.running = Counter(), 0
        self.ledger, self.map = proxy(node, Ledger), proxy(node, Map, "Map")

    async def begin(self, kind, machine, request=b""):
        """Return the poll that follows the first one."""
        poll = Poll(kind, machine, request=request)
        _, cursor = await self.polls.answer(self.node, poll, WAIT_S)
        return poll._replace(cursor=cursor, waits=True)

    async def watch(self, machine, method, **arguments):
        return await self.begin("query", machine.__name__, machine.encode(method, **arguments))

    async def wait(self, polls):
        tasks = [asyncio.create_task(self.polls.answer(self.node, it, WAIT_S)) for it in polls]
        self.tasks += tasks
        await self.settle()
        return tasks

    async def settle(self):
        """Let each poll take its turn, also if a query has moved to a thread."""
        before = None
        while before != self.counts or self.running:
            before = self.counts.copy()
            await wait_until(lambda: not self.running, WAIT_S)
            for _ in range(len(self.tasks) + 20):
                await asyncio.sleep(0)

    async def work_for(self, call):
        self.counts.clear()
        await call
        await self.settle()
        return self.counts


@pytest.fixture
async def member(monkeypatch):
    def count(owner, name):
        def counted(*arguments):
            created.counts[name] += 1
            return original(*arguments)

        original = getattr(owner, name)
        monkeypatch.setattr(owner, name, counted)

    async def run_query(*arguments, original=watches.run_query):
        created.counts["runs"] += 1
        created.running += 1
        try:
            return await original(*arguments)
        finally:
            created.running -= 1

    async with Node(machines(), LocalEngine()) as node:
        created = Member(node)
        await created.ledger.book.aio("a")
        monkeypatch.setattr(watches, "PAUSE_S_MIN", 3600)
        monkeypatch.setattr(watches, "CHEAP_S", 3600)
        monkeypatch.setattr(watches, "run_query", run_query)
        count(GroupMember, "wait_changed")
        count(EventHistory, "read")
        yield created
        for task in created.tasks:
            task.cancel()
        await asyncio.gather(*created.tasks, return_exceptions=True)


async def results(tasks):
    return [items[0] for items, _ in await asyncio.wait_for(asyncio.gather(*tasks), WAIT_S)]


@SIZES
async def test_equal_watches_share_one_run_and_leave_nothing(member, size):
    tasks = await member.wait([await member.watch(Ledger, "balance", account="a")] * size)
    assert await member.work_for(member.ledger.book.aio("b")) == {"runs": 1, "wait_changed": 1}
    assert await member.work_for(member.ledger.book.aio("a")) == {"runs": 1}
    assert await results(tasks) == [2] * size
    assert not member.polls._watches._by_query and not member.polls._watches._by_result


async def test_equal_watches_outlast_the_first_one(member):
    first, *others = await member.wait([await member.watch(Ledger, "balance", account="a")] * 3)
    first.cancel()
    await member.ledger.book.aio("a")
    assert await results(others) == [2, 2]


async def test_delayed_watches_with_different_results_share_the_latest(member):
    polls = []
    for _ in range(10):
        polls.append(await member.watch(Ledger, "balance", account="a"))
        await member.ledger.book.aio("a")
    member.counts.clear()
    async with member.polls._watches._queue(polls[0]).turn:
        tasks = await member.wait(polls)
        await member.ledger.book.aio("a")
    assert await results(tasks) == [12] * 10 and member.counts["runs"] == 1


@pytest.fixture
def sending(monkeypatch):
    """An event that holds back shared results, after the run for the first watch."""
    event, calls = asyncio.Event(), itertools.count()

    async def pause(_):
        if next(calls):
            await event.wait()

    monkeypatch.setattr(watches, "_pause", pause)
    return event


async def test_a_shared_result_is_not_older_than_the_last_one(member, sending):
    """The balance goes from 1 to 2 and back, so an early and a late watch have equal results."""
    early = await member.wait([await member.watch(Ledger, "balance", account="a")] * 2)
    await member.work_for(member.ledger.book.aio("a"))
    await member.ledger.book.aio("a", -1)
    late = await member.wait([await member.watch(Ledger, "balance", account="a")])
    sending.set()
    assert await results(early) == [2, 2]
    await member.ledger.book.aio("a", 5)
    assert await results(late) == [6]


async def test_a_late_watch_reads_the_clock_again(member, sending):
    async def later_than(time_s):
        while (now_s := await clock.read.aio()) <= time_s:  # noqa: ASYNC110
            await asyncio.sleep(0)
        return now_s

    clock, poll = proxy(member.node, Clock), await member.watch(Clock, "read")
    first, _ = await member.wait([poll] * 2)
    await later_than(await clock.read.aio())
    await clock.tick.aio()
    asked_s = await later_than(*await results([first]))
    late = await member.wait([poll])
    sending.set()
    assert await results(late) >= [asked_s]


async def test_a_poll_with_any_index_always_runs_its_query(member, monkeypatch):
    monkeypatch.setattr(context, "time", lambda: 1.0)
    poll = await member.watch(Clock, "read")
    poll = poll._replace(cursor=[ANY_INDEX, 0, poll.cursor[2]])
    await member.wait([poll])
    monkeypatch.setattr(context, "time", lambda: 2.0)
    assert await results(await member.wait([poll])) == [2.0]


async def test_a_wrong_cursor_does_not_stall_equal_watches(member):
    poll = await member.watch(Ledger, "balance", account="a")
    _, other = await member.wait([poll._replace(cursor=[10**9, *poll.cursor[1:]]), poll])
    await member.ledger.book.aio("a")
    assert await results([other]) == [2]


async def test_a_watch_from_a_restored_group_does_not_wait_behind_others(member):
    poll = await member.watch(Ledger, "balance", account="a")
    index, _, _ = poll.cursor
    cursors = [index, index, "another result"], [ANY_INDEX, 0, "another result"]
    _, restored = await member.wait(poll._replace(cursor=each) for each in cursors)
    assert await results([restored]) == [1]


@SIZES
async def test_a_map_reruns_only_the_watches_of_the_changed_key(member, size):
    keys = [*map(str, range(size)), *["a"] * size]
    tasks = await member.wait([await member.watch(Map, "get", key=key) for key in keys])
    assert await member.work_for(member.map.put.aio("b", 1)) == {"wait_changed": 1}
    assert (await member.work_for(member.map.compare_and_set.aio("a", 0, 7)))["runs"] == 1
    assert [each["value"] for each in await results(tasks[size:])] == [7] * size
    deleted = await member.wait([await member.watch(Map, "get", key="a")])
    await member.map.delete.aio("a")
    assert await results(deleted) == [None]
    assert all(task.cancel() for task in tasks[:size])
    await member.settle()
    assert id(member.node.machine.machines["Map"]) not in dict([*wakeups.listeners])


async def test_a_subclass_of_map_needs_no_signals(member):
    settings = proxy(member.node, Settings, "Settings")
    await settings.put.aio("a", 1)
    tasks = await member.wait([await member.watch(Settings, "get", key="a")])
    await settings.clear.aio()
    assert await results(tasks) == [None]


async def test_shared_results_of_a_map_count_towards_the_limit(member, monkeypatch):
    async def pause(until_s):
        clock.now_s = max(clock.now_s, until_s)

    clock = SimpleNamespace(now_s=0.0, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(watches, "time", clock)
    monkeypatch.setattr(watches, "_cpu_s", lambda node: 0)
    monkeypatch.setattr(watches, "_pause", pause)
    tasks = await member.wait([await member.watch(Map, "get", key="a")] * 1500)
    await member.map.put.aio("a", 1)
    await results(tasks)
    assert clock.now_s == pytest.approx(0.5, abs=0.01), "the first 1,000 need no pause"
    await member.wait([await member.watch(Map, "get", key="a")])
    assert clock.now_s == pytest.approx(1.5, abs=0.01)


@SIZES
async def test_only_events_wake_subscribers(member, size):
    tasks = await member.wait([await member.begin("events", "Ledger")] * size)
    assert not await member.work_for(member.ledger.echo.aio(1))
    assert await member.work_for(member.ledger.announce.aio("news")) == {"read": size}
    assert [text for _, text in await results(tasks)] == ['"news"'] * size


def consumer_poll(*request):
    return Poll("consumer", "Ledger", waits=True, request=json.dumps(request).encode())


async def as_owner(member, method, **arguments):
    logged = encode_command(method, "Ledger", "mailer", owner="first", **arguments)
    await member.node.propose_batch([logged], WAIT_S)


@SIZES
async def test_one_standby_checks_its_consumer(member, size, monkeypatch):
    def consumers(*arguments, original=EventHistory.consumers):
        checking.add(asyncio.current_task())
        return original(*arguments)

    checking = set()
    await as_owner(member, "claim", ttl_ms=3_600_000)
    tasks = await member.wait([consumer_poll("free", "mailer")] * size)
    monkeypatch.setattr(EventHistory, "consumers", consumers)
    await member.work_for(as_owner(member, "advance", position=0))
    assert checking.intersection(tasks) == {tasks[0]}
    tasks.pop(0).cancel()
    await as_owner(member, "release")
    assert {each["consumers"]["mailer"]["owner"] for each in await results(tasks)} == {None}


async def test_a_halt_ends_all_waits(member):
    await as_owner(member, "claim", ttl_ms=2 * WAIT_S * 1000)
    polls = [
        await member.watch(Ledger, "balance", account="a"),
        await member.watch(Map, "get", key="a"),
        await member.begin("events", "Ledger"),
        consumer_poll("events", "mailer", "first", member.node.group.event_position()),
        consumer_poll("free", "mailer"),
    ]
    tasks = await member.wait(polls * 3)
    member.node.halt("the disk is full")
    await asyncio.wait(tasks, timeout=WAIT_S)
    assert {type(task.exception()) for task in tasks} == {Halted}


async def test_a_snapshot_wakes_all_whom_it_concerns(member):
    async with Node(machines(), LocalEngine()) as ahead:
        for _ in range(5):
            await proxy(ahead, Map, "Map").put.aio("a", 7)
        await proxy(ahead, Ledger).book.aio("a", 9)
        chunks = [*ahead.group.machine.snapshot().chunks()]
        position = Position(ahead.status().applied_index, 1, ahead.clock_ms())
    polls = [
        await member.watch(Ledger, "balance", account="a"),
        await member.watch(Map, "get", key="a"),
        await member.begin("events", "Ledger"),
    ]
    tasks = await member.wait(polls * 2)
    run_steps(member.node.group.machine.restore_steps(chunks, position))
    balance, item, event, *equal = await results(tasks)
    assert (balance, item["value"], [event]) == (9, 7, ahead.group.events("Ledger", 0, 9))
    assert equal == [balance, item, event]
