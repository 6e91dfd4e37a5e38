"""Jobs, named consumers and singletons behind one interface, on a simulated clock."""

import asyncio
import contextlib
import itertools
import threading
import time
from collections import defaultdict
from functools import partial

import pytest
from greenlet import GreenletExit

from consensus import MethodMachine, command, context
from consensus.runtime.concurrency.threads import in_thread
from consensus.testing import ReplicaGroup
from statemachines import Locks, Queue, consume, singleton, subscribe, unsubscribe
from statemachines.recipes import failures, leases, singletons, subscribers
from tests.waiting import wait_until, wait_until_sync

PATIENCE_S = 60
DAY_S = 86_400
SPEED = 200
"""Pauses within a process are shortened by this factor. A job's delay is on the group's clock."""
PRIVATE = "ada@example.org"
ITEMS = "abc"

_numbers = itertools.count()


class Outbox(MethodMachine):
    @command
    def send(self, *, mail: object) -> None:
        context.emit(mail)


@pytest.fixture(scope="module")
def shared_group():
    with ReplicaGroup(Queue, Locks, Outbox, size=1, checking=False, timeout_s=PATIENCE_S) as group:
        yield group


@pytest.fixture
def group(shared_group, monkeypatch):
    """Leases follow the group's clock, so that they never expire because the host is slow."""
    clock = shared_group.clock
    began_s = clock.steady_s()
    monkeypatch.setattr(leases, "_now_s", lambda: clock.steady_s() - began_s + next(_numbers) / 1e9)
    yield shared_group
    jobs = shared_group.proxy(Queue)
    for state in "claimed", "delayed", "free", "failed":
        for job in jobs.list_items(state):
            jobs.discard_item(job["id"])


@pytest.fixture
def pauses(monkeypatch):
    """The pauses that consumers and singletons have begun, in their original lengths."""
    found = []

    def shortened(*arguments):
        found.append(pause_s := failures.pause_s(*arguments))
        return pause_s / SPEED

    for module in singletons, subscribers:
        monkeypatch.setattr(module, "pause_s", shortened)
    monkeypatch.setattr(subscribers, "HANDOVER_S", 0)
    return found


def outlast(group, lease, ttl_s):
    """Let more than the TTL pass, in steps after each of which the lease must be renewed."""
    for _ in range(3):
        group.clock.advance(ttl_s * 0.4)
        wait_until_sync(lambda: lease._left_s() > ttl_s * 0.8, PATIENCE_S, "a renewal")


class Workers:
    """Processes ``ITEMS`` with ``behave(item, lease)``, which runs in a thread."""

    keeps_order = False
    ttl_s = 3600

    def __init__(self, group, is_async, size):
        self.group, self.is_async, self.size = group, is_async, size
        self.name = f"work {next(_numbers)}"
        self.attempts, self.done = defaultdict(list), []
        self.stopping = threading.Event()
        self.behave = lambda item, lease: None

    def now_s(self):
        return time.monotonic() * SPEED

    def function(self, unpack):
        def blocking(argument):
            item, lease = unpack(argument)
            self.attempts[item].append(self.now_s())
            if self.behave(item, lease) != "unfinished":
                self.done.append(item)

        async def coroutine(argument):
            await in_thread(blocking, argument)

        return coroutine if self.is_async else blocking

    @contextlib.asynccontextmanager
    async def running(self, *, is_interrupted=False):
        recipe, function = self.recipe(), self.function(self.unpack)

        def run():
            with contextlib.suppress(GreenletExit):
                recipe.run(function)

        tasks = [
            asyncio.ensure_future(recipe.run_async(function) if self.is_async else in_thread(run))
            for _ in range(self.size)
        ]
        try:
            yield
            assert not any(task.done() for task in tasks)
        finally:
            recipe.close()
            if is_interrupted and self.is_async:
                for task in tasks:
                    task.cancel()
                await asyncio.wait(tasks)
            self.stopping.set()
            await asyncio.wait(tasks)
        assert all(task.cancelled() or task.result() is None for task in tasks)

    def be_stopped(self, lease):
        """Behave like a function that is told to stop. No signal handler runs in its thread."""
        self.stopping.wait(PATIENCE_S)
        if not self.is_async:
            raise GreenletExit
        return "unfinished"

    def pass_time(self):
        pass

    async def until(self, condition):
        await wait_until(lambda: bool(condition() or self.pass_time()), PATIENCE_S)

    async def finish(self):
        await self.until(lambda: not self.unfinished())
        assert (self.done if self.keeps_order else sorted(self.done)) == [*ITEMS]

    def close(self):
        pass


class Jobs(Workers):
    failure = "a job has failed"

    def submit(self):
        self.jobs = self.group.proxy(Queue)
        ids = [self.jobs.push([item, PRIVATE])["id"] for item in ITEMS]
        self.subject = f"machine='Queue' id={ids[0]} "

    def recipe(self):
        return consume(self.jobs, ttl_s=self.ttl_s)

    def unpack(self, job):
        return job.item[0], job

    def now_s(self):
        return self.group.clock.steady_s()

    def pass_time(self):
        size = self.jobs.size()
        if size.get("delayed") and not size["free"] + size["claimed"]:
            due_ms = self.jobs.next_expiry()["next_expiry_ms"]
            self.group.advance((due_ms - self.group.clock.now_ms()) / 1000)

    def unfinished(self):
        return sum(self.group.replicas["a"].report().jobs["Queue"].values())


class Events(Workers):
    failure = "an event has failed"
    keeps_order = True

    def submit(self):
        self.outbox = self.group.proxy(Outbox)
        assert not list(subscribe(self.outbox, name=self.name, start="now", idle_s=0))
        for item in ITEMS:
            self.outbox.send(mail=[item, PRIVATE])
        position = self.state().next_position
        self.subject = f"machine='Outbox' consumer={self.name!r} position={position}"

    def recipe(self):
        return subscribe(self.outbox, name=self.name, ttl_s=self.ttl_s)

    def unpack(self, event):
        return event.value[0], event.lease

    def state(self):
        (state,) = self.group.replicas["a"].report().consumers
        return state

    def unfinished(self):
        return self.state().lag

    def close(self):
        unsubscribe(self.outbox, self.name)


class Tasks(Workers):
    """Each item is a daily task, for which ``size`` singletons compete."""

    failure = "a singleton failed"

    def submit(self):
        self.subject = f"machine='Locks' lock='{self.name} a'"

    @contextlib.asynccontextmanager
    async def running(self, *, is_interrupted=False):
        daily = partial(singleton, self.group.proxy(Locks), interval_s=DAY_S)
        async with contextlib.AsyncExitStack() as stack:
            for item in ITEMS * self.size:
                function = self.function(lambda lease, item=item: (item, lease))
                ttl_s = self.ttl_s if item == "a" else Workers.ttl_s
                await stack.enter_async_context(daily(f"{self.name} {item}", function, ttl_s=ttl_s))
            yield

    def be_stopped(self, lease):
        lease.wait_lost()
        return "unfinished"

    def unfinished(self):
        gauge = f'raftyard_singleton_age_seconds{{machine="Locks",name="{self.name} '
        return len(ITEMS) - self.group.replicas["a"].metrics().count(gauge)
