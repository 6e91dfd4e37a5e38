"""A cancellation at any suspension leaves no grant, job, consumer, transaction or stream."""

import asyncio
import contextlib

import pytest

from consensus import Client, MethodMachine, Replica, command, context, events, proxy, query
from consensus.launcher.ports import free_addresses
from statemachines import (
    Database,
    Locks,
    Queue,
    Semaphores,
    consume,
    hold,
    singleton,
    subscribe,
    subscriptions_async,
)
from statemachines.sqlite import dbapi
from tests.cancellation import PATIENCE_S, cancel_at_each_suspension

pytestmark = pytest.mark.slow

TTL_S = 3600
"""Nothing may be released only by its expiry."""


class Bell(MethodMachine):
    def __init__(self):
        self.rings = 0

    @command
    def ring(self):
        self.rings += 1
        context.emit(self.rings)

    @query
    def read(self):
        return self.rings


@pytest.fixture(params=["replica", "client"])
async def host(request, tmp_path):
    """A replica runs the calls in its own event loop, and a client in the loop of the test."""
    peer, address = free_addresses(2)
    replica = Replica(peer, directory=tmp_path / "data", client_address=address)
    for machine in Bell, Database, Locks, Queue, Semaphores:
        replica.replicate(machine())
    async with replica, Client(address) as client:
        chosen = replica if request.param == "replica" else client
        await proxy(chosen, Bell).ring.aio()
        yield chosen


async def lock(locks):
    async with hold(locks, "name", ttl_s=TTL_S):
        await asyncio.sleep(0)


async def contended_lock(locks):
    async with hold(locks, "name", ttl_s=TTL_S):
        with contextlib.suppress(TimeoutError):
            async with hold(locks, "name", ttl_s=TTL_S, timeout_s=0.05):
                pytest.fail("two holders")


async def single_task(locks):
    runs = asyncio.Event()

    async def work(_):
        runs.set()
        await asyncio.Event().wait()

    async with singleton(locks, "name", work, ttl_s=TTL_S):
        await runs.wait()


@pytest.mark.parametrize("use", [lock, contended_lock, single_task])
async def test_a_lock(host, use):
    locks = proxy(host, Locks)

    async def is_free():
        return await locks.holder.aio("name") is None

    await cancel_at_each_suspension(lambda: use(locks), is_free)


async def test_a_permit(host):
    semaphores = proxy(host, Semaphores)
    await semaphores.configure.aio("name", 1)

    async def is_free():
        return not (await semaphores.status.aio("name"))["holders"]

    await cancel_at_each_suspension(lambda: lock(semaphores), is_free)


@pytest.mark.parametrize("auto_ack", [True, False])
async def test_a_job(host, auto_ack):
    queue = proxy(host, Queue)

    async def use():
        await queue.push.aio("item")
        consumer = consume(queue, ttl_s=TTL_S, auto_ack=auto_ack)
        async for job in consumer:
            consumer.close()
            taken = contextlib.nullcontext() if auto_ack else job
        async with taken:
            await asyncio.sleep(0)

    async def is_free():
        await proxy(host, Bell).ring.aio()  # it follows a claim that is still on its way
        return not (await queue.size.aio())["claimed"]

    await cancel_at_each_suspension(use, is_free)


async def test_a_named_consumer(host):
    bell = proxy(host, Bell)

    async def use():
        await bell.ring.aio()
        subscriber = subscribe(bell, name="listener", ttl_s=TTL_S)
        async for _ in subscriber:
            subscriber.close()

    async def is_free():
        return not any(each["owner"] for each in (await subscriptions_async(bell)).values())

    await cancel_at_each_suspension(use, is_free)


@pytest.mark.parametrize("open_stream", [events, lambda bell: bell.read.watch()])
async def test_a_stream(host, open_stream):
    bell, entered = proxy(host, Bell), []

    async def use():
        async with open_stream(bell) as stream:
            entered.append(stream)
            await bell.ring.aio()
            await anext(stream)

    await cancel_at_each_suspension(use, lambda: all(it._subscription.closed for it in entered))


async def test_a_transaction(host, monkeypatch):
    # For this time, the client watches whether a cancelled request for the lease still arrives.
    monkeypatch.setattr("statemachines.sqlite.dbapi.calls._LATE_LOCK_S", 5)
    other = dbapi.connect_async(host, autocommit=True, timeout=PATIENCE_S)
    await other.execute("CREATE TABLE numbers (n)")
    connections = []  # so that no finalizer ends a transaction

    async def use():
        connection = dbapi.connect_async(host, lease_s=TTL_S, isolation_level="IMMEDIATE")
        connections.append(connection)
        async with connection:
            await connection.execute("INSERT INTO numbers VALUES (1)")
            await connection.execute("INSERT INTO numbers VALUES (-1)")
        await connection.close()

    async def is_free():
        await other.execute("INSERT INTO numbers VALUES (0)")
        return await other.execute_fetchall("SELECT sum(n) FROM numbers") == [(0,)]

    await cancel_at_each_suspension(use, is_free)
    for connection in (*connections, other):
        await connection.close()


async def test_a_backup(host, tmp_path):
    def has_no_part():
        return {each.name for each in tmp_path.iterdir()} <= {"data", "saved"}

    backup = getattr(host.backup, "aio", host.backup)
    await cancel_at_each_suspension(lambda: backup(tmp_path / "saved"), has_no_part)
