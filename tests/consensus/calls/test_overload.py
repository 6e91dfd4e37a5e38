"""A group keeps serving while several times its capacity arrives through any entry.

The commands sleep, which fixes the capacity on every host. The tests count the work that was done.
"""

import asyncio
import contextlib
import re
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from itertools import pairwise

import httpx
import pytest

from consensus import (
    Client,
    ConsensusError,
    MethodMachine,
    command,
    context,
    proxy,
    query,
    with_options,
)
from consensus.node import base
from consensus.problems import Code
from consensus.testing import ReplicaGroup
from statemachines import Database, Locks, Queue, consume, hold, subscribe
from statemachines.sqlite import dbapi
from tests.consensus.node.workloads import Workload
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

COMMAND_S = 0.05
TIMEOUT_S = 4.0
RATE = 5 / COMMAND_S
LOAD_S = 6
HTTP_OUTCOMES = {200: "returned", 429: "QueueFull", 504: "OutcomeUnknown"}


class Mill(MethodMachine):
    def __init__(self):
        self.done, self.expired, self.cheap_calls = [], [], 0

    @command
    def work(self, number: int) -> None:
        time.sleep(COMMAND_S)
        self.done.append(number)

    @command
    def spend(self, seconds: float, data: str) -> None:
        time.sleep(seconds)

    @command
    def cheap(self) -> int:
        self.cheap_calls += 1
        return len(self.done)

    @command
    def announce(self) -> None:
        context.emit("ready")

    @command
    def plan(self, count: int) -> None:
        for number in range(count):
            context.schedule(self.work, number, after=timedelta(seconds=0.5))

    @command
    def heartbeat(self) -> None:
        context.schedule(self.expire, after=timedelta(seconds=3), key="session")

    @command
    def expire(self) -> None:
        self.expired.append(self.entry.index)

    @query
    def read(self) -> list:
        return self.done

    @query
    def expiries(self) -> list:
        return self.expired


@pytest.fixture
def group(tmp_path):
    options = {"checking": False, "election_timeout_ms": 3000, "timeout_s": 60}
    group = ReplicaGroup(Mill, Locks, Queue, Database, ports=True, parent=tmp_path, **options)
    group.clock.of_member = lambda name: None  # the clock of the host
    with group:
        group.proxy(Mill).cheap()
        yield group


def endpoints_of(group):
    return [*map(group.client_address, group.names)]


def follower_of(group):
    return min({*group.names} - {group.leader()})


def node_of(group, name):
    return group.replicas[name]._started().runner.node


@contextlib.asynccontextmanager
async def own_proxy(group):
    yield with_options(group.proxy(Mill, member=follower_of(group)), timeout_s=TIMEOUT_S).work.aio


@contextlib.asynccontextmanager
async def client(group):
    async with Client(endpoints_of(group)) as connected:
        yield proxy(connected, Mill, timeout_s=TIMEOUT_S).work.aio


@contextlib.asynccontextmanager
async def sync_client(group):
    work = proxy(group.client(), Mill, timeout_s=TIMEOUT_S).work
    with ThreadPoolExecutor(round(RATE * LOAD_S)) as pool:
        yield lambda number: asyncio.wrap_future(pool.submit(work, number))


@contextlib.asynccontextmanager
async def http(group):
    """A pool of hundreds of connections would make the client the bottleneck."""
    host, port = group.client_address("a").split(":")

    async def work(number):
        body = f'{{"method":"Mill.work","args":{{"number":{number}}},"timeout_s":{TIMEOUT_S}}}'
        reader, writer = await asyncio.open_connection(host, port)
        with contextlib.closing(writer):
            head = f"POST /propose HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len(body)}"
            writer.write(f"{head}\r\n\r\n{body}".encode())
            return HTTP_OUTCOMES[int((await reader.readline()).split()[1])]

    yield work


@contextlib.asynccontextmanager
async def node_propose(group):
    node = node_of(group, group.leader())

    def work(number):
        proposing = node.propose(b"Mill " + Mill.encode("work", number=number), TIMEOUT_S)
        return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(proposing, node._loop))

    yield work


async def outcome_of(call):
    try:
        result = await call
    except ConsensusError as error:
        return type(error).__name__
    return result if type(result) is str else "returned"


async def offer(work, seconds=LOAD_S):
    """Call at five times the capacity, without waiting for results; return each outcome."""

    async def call(number):
        await asyncio.sleep(number / RATE)
        return await outcome_of(work(number))

    return await asyncio.gather(*map(call, range(round(RATE * seconds))))


@pytest.mark.parametrize("entry", [own_proxy, client, sync_client, http, node_propose])
async def test_the_group_works_for_callers_that_still_wait(group, entry):
    before = group.replicas[group.leader()].status()
    async with entry(group) as work:
        outcomes = await offer(work)
    counts, done = Counter(outcomes), await group.proxy(Mill).read.aio()
    assert counts["returned"] > LOAD_S / COMMAND_S / 4, counts
    assert counts["QueueFull"] > len(outcomes) / 2, counts
    assert len(done) - counts["returned"] <= counts["OutcomeUnknown"] < len(outcomes) / 10, counts
    assert len(set(done)) == len(done)
    assert {outcomes[number] for number in done} <= {"returned", "OutcomeUnknown"}
    after = group.replicas[group.leader()].status()
    assert after.engine.term == before.engine.term
    assert after.applied_index - before.applied_index < 1.2 * len(done), "few retries are logged"


async def test_the_status_and_the_metrics_report_the_overload(group):
    mill = with_options(group.proxy(Mill, member="a"), timeout_s=1)
    outcomes = Counter(await asyncio.gather(*(outcome_of(mill.work.aio(n)) for n in range(200))))
    report = await group.client().report.aio()
    assert [names for it, names in report.problems.items() if it.code is Code.OVERLOADED] == [["a"]]
    async with httpx.AsyncClient(trust_env=False) as session:
        metrics = (await session.get(f"http://{group.client_address('a')}/metrics")).text
        assert (await session.get(f"http://{group.client_address('a')}/readyz")).is_success
    assert f'raftyard_calls_rejected_total{{kind="command"}} {outcomes["QueueFull"]}.0' in metrics
    assert "raftyard_commands_waiting 0.0" in metrics
    assert re.search(r"^raftyard_window_commands [1-9]", metrics, re.MULTILINE)


async def test_workloads_that_fit_into_their_timeouts_have_no_failures(group):
    """A sample of the simulated workloads, with the room that a busy host needs."""
    mill, node = group.proxy(Mill, member="a"), node_of(group, "a")

    def call(seconds, timeout_s, size=0):
        return outcome_of(with_options(mill, timeout_s=timeout_s).spend.aio(seconds, "x" * size))

    for seed in 8, 19, 32:
        workload = Workload.generate(seed, room=10, commits_s=[0.5] * 5)
        before = node.status().rejected_commands
        assert (await workload.run(call)).keys() == {"returned"}, workload
        assert node.status().rejected_commands - before <= workload.impatient_calls, workload


async def test_a_gather_beyond_the_limit_on_requests_is_no_overload(group, monkeypatch):
    monkeypatch.setattr(base, "PROPOSALS_PENDING_MAX", 500)
    for mill in group.proxy(Mill, member="a"), proxy(group.client("a"), Mill, timeout_s=60):
        await asyncio.gather(*(mill.cheap.aio() for _ in range(3000)))
    assert node_of(group, "a").status().rejected_commands == 0


async def test_calls_alternate_with_timers_that_are_due_together(group):
    mill, leader = group.proxy(Mill), group.replicas[group.leader()]
    await mill.plan.aio(160)
    first_index, seen = leader.status().applied_index, [0]
    while seen[-1] < 160:
        seen.append(await mill.cheap.aio())
    assert max(later - earlier for earlier, later in pairwise(seen)) < 60
    assert leader.status().applied_index - first_index < 160 + len(seen) + 10, "logged once"


@pytest.mark.parametrize("on_leader", [True, False])
async def test_a_timer_overtakes_only_a_command_that_waits_on_a_follower(group, on_leader):
    """The manual states this limitation."""
    mill = group.proxy(Mill, member=group.leader() if on_leader else follower_of(group))
    await mill.heartbeat.aio()
    await asyncio.gather(*map(mill.work.aio, range(100)), mill.heartbeat.aio())
    assert len(await mill.expiries.aio()) == (0 if on_leader else 1)


async def test_grants_outlast_an_overload_of_their_member(group):
    mill, locks, jobs = (group.proxy(each, member="a") for each in (Mill, Locks, Queue))
    await asyncio.gather(mill.announce.aio(), jobs.push.aio("job"))
    connection = dbapi.connect(group.proxy(Database, member="a"), timeout=60)
    await asyncio.to_thread(connection.execute, "CREATE TABLE sales (amount)")
    await asyncio.to_thread(connection.execute, "INSERT INTO sales VALUES (1)")
    flow = node_of(group, "a")._proposals.flow
    async with (
        hold(locks, "report", ttl_s=6) as lock,
        contextlib.aclosing(aiter(consume(jobs, ttl_s=6))) as claimed,
        contextlib.aclosing(aiter(subscribe(mill, name="mailer", ttl_s=6))) as events,
    ):
        job, event = await anext(claimed), await anext(events)
        burst = asyncio.gather(*map(mill.work.aio, range(300)))
        await wait_until(lambda: bool(flow.waiting))
        await asyncio.to_thread(connection.commit)
        await wait_until(lambda: len(flow.waiting) < 150, 60)
        await job.ack_async()
        assert flow.waiting, "the commit and the acknowledgement have overtaken the burst"
        await burst
        assert not (lock.lost or event.lease.lost)
    await asyncio.to_thread(connection.close)
    assert await jobs.pop.aio() is None


async def test_a_lock_is_requested_again_after_a_rejection(group):
    mill, locks = group.proxy(Mill, member="a"), group.proxy(Locks, member="a")
    burst = asyncio.gather(*map(mill.work.aio, range(80)))
    await wait_until(lambda: bool(node_of(group, "a")._proposals.flow.waiting))
    async with hold(with_options(locks, timeout_s=1), "report", timeout_s=60):
        assert node_of(group, "a")._proposals.flow.overload.rejected["command"]
    await burst


async def test_a_burst_that_needs_most_of_its_timeout_keeps_its_order_through_a_client(group):
    async with Client(endpoints_of(group)) as connected:
        mill = proxy(connected, Mill, timeout_s=20)
        calls = []
        for number in range(220):  # in many batches
            calls.append(asyncio.ensure_future(mill.work.aio(number)))
            await asyncio.sleep(0)
        await asyncio.gather(*calls)
        assert await mill.read.aio() == [*range(220)]


async def test_cheap_calls_do_not_admit_a_burst_of_a_slow_method(group):
    mill = group.proxy(Mill, member="a")
    for _ in range(3):
        await asyncio.gather(*(mill.cheap.aio() for _ in range(1000)))
    hurried = with_options(mill, timeout_s=2)
    await asyncio.gather(*map(hurried.work.aio, range(200)), return_exceptions=True)
    assert len(await mill.read.aio()) < 80


@pytest.mark.parametrize("is_remote", [False, True])
async def test_cancelled_calls_leave_the_queue(group, is_remote):
    mill = (
        proxy(group.client("a"), Mill, timeout_s=60) if is_remote else group.proxy(Mill, member="a")
    )
    flow = node_of(group, "a")._proposals.flow
    burst = asyncio.gather(*map(mill.work.aio, range(900)))
    await wait_until(lambda: bool(flow.waiting))
    burst.cancel()
    await asyncio.gather(burst, return_exceptions=True)
    assert await mill.cheap.aio() < 200


@pytest.mark.parametrize("on_leader", [True, False])
async def test_calls_that_were_started_before_a_shutdown_are_applied(group, on_leader):
    name = group.leader() if on_leader else follower_of(group)
    flow, mill = node_of(group, name)._proposals.flow, group.callers[name][0]
    calls = asyncio.gather(*map(mill.work.aio, range(50)))
    await wait_until(lambda: bool(flow.waiting))
    await asyncio.to_thread(group.replicas.pop(name).stop)  # ``group.stop`` disconnects it first
    await calls
    assert await group.proxy(Mill).read.aio() == [*range(50)]
