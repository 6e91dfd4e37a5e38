"""A member, client or server that is cancelled or stopped at any moment leaves nothing behind."""

import asyncio
import contextlib
import itertools
import os
import socket
import threading
from pathlib import Path

import pytest

from consensus import Client, Node, Replica, proxy
from consensus.console.server import serving
from consensus.hosting.ports.port import ClientPort, MetricsPort
from consensus.hosting.provider import create_provider
from consensus.hosting.runner import Runner
from consensus.hosting.start.engines import create_engine
from consensus.launcher.ports import free_addresses
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.http1 import Http1Server
from consensus.runtime.net.sockets import listen
from consensus.settings import MemberSettings
from kvstore.server.config import load_config
from kvstore.server.runner import ServerRunner
from statemachines import Counter
from tests.cancellation import PATIENCE_S, cancel_at_each_suspension, turns
from tests.consensus.hosting.hosts import SECRET
from tests.interop import free_ports
from tests.leftovers import nothing_left
from tests.waiting import wait_until

pytestmark = pytest.mark.slow

REQUEST = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"
TURNS_OF_A_REQUEST = 10
"""After so many turns, a server has accepted a connection and has begun its answer."""


class Place:
    """The directory and the addresses of a member, which each start uses again."""

    def __init__(self, directory):
        self.directory = directory
        self.peer, self.client, self.metrics = self.addresses = free_addresses(3)

    def settings(self, engine="native", **others):
        members = {"a": self.peer}
        options = {"election_timeout_ms": 100, "heartbeat_interval_ms": 10}
        return MemberSettings(
            name="a",
            members=members,
            directory=self.directory,
            engine=engine,
            options=options,
            **others,
        )

    def is_free(self):
        for address in self.addresses:
            with socket.socket() as probe:
                if probe.connect_ex(split_address(address)) == 0:
                    return False
        opened = (os.path.realpath(each) for each in Path("/proc/self/fd").iterdir())
        return not any(path.startswith(str(self.directory)) for path in opened)


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path / "data")


@pytest.mark.parametrize("engine", ["native", "pysyncobj"])
async def test_a_cancelled_node(place, engine):
    async def use():
        async with Node(Counter(), create_engine(place.settings(engine))) as node:
            await proxy(node, Counter).add.aio()

    await cancel_at_each_suspension(use, place.is_free)


async def test_a_cancelled_replica(place):
    async def use():
        replica = Replica(place.peer, directory=place.directory, client_address=place.client)
        counter = replica.replicate(Counter())
        async with replica:
            await counter.add.aio()

    await cancel_at_each_suspension(use, place.is_free)


@pytest.mark.parametrize("secret", [None, SECRET])
async def test_a_cancelled_client(place, secret):
    replica = Replica(place.peer, (), place.directory, client_address=place.client, secret=secret)
    replica.replicate(Counter())
    clients = []  # so that no finalizer closes a connection

    async def use():
        async with Client(place.client, secret=secret) as client:
            clients.append(client)
            await proxy(client, Counter).add.aio()
            await client.list_members()

    def has_no_connection():
        return all(each.is_closing() for each in asyncio.get_running_loop()._transports.values())

    async with replica:
        await cancel_at_each_suspension(use, has_no_connection)


def library_runner(place):
    runner = Runner(Counter(), create_provider(place.settings()))
    runner.ports += [ClientPort(runner, [place.client]), MetricsPort(runner, [place.metrics])]
    return runner


def kvstore_runner(place):
    flags = [f"--data-dir={place.directory}", "--workers=0"]
    for flag, address in (
        ("listen-client-urls", place.client),
        ("advertise-client-urls", place.client),
        ("listen-peer-urls", place.peer),
        ("initial-advertise-peer-urls", place.peer),
        ("listen-metrics-urls", place.metrics),
    ):
        flags.append(f"--{flag}=http://{address}")
    return ServerRunner(load_config(flags, {}))


class ConsoleRunner(contextlib.AsyncExitStack):
    def __init__(self, place):
        super().__init__()
        (self._port,) = free_ports(1)
        place.addresses = [f"127.0.0.1:{self._port}"]

    async def start(self):
        await self.enter_async_context(serving({}, self._port))

    stop = contextlib.AsyncExitStack.aclose


@pytest.mark.parametrize("create", [library_runner, kvstore_runner])
async def test_a_stop_at_each_suspension_of_the_start(place, create):
    """A signal cancels the start, which ``Runner`` has in a task of its own."""

    async def use():
        runner = create(place)
        try:
            await getattr(runner, "_start", runner.start)()
        finally:
            await runner.stop()

    await cancel_at_each_suspension(use, place.is_free)


@pytest.mark.parametrize("create", [library_runner, kvstore_runner, ConsoleRunner])
async def test_a_stop_after_each_number_of_turns(place, create):
    """Each port has a silent connection, half of a request, and a whole request."""
    for count in range(TURNS_OF_A_REQUEST):
        with contextlib.ExitStack() as opened:
            connections = []
            async with nothing_left(grace_s=0):
                runner = create(place)
                await runner.start()
                for address, sent in itertools.product(
                    place.addresses, [b"", REQUEST[:9], REQUEST]
                ):
                    connection = socket.create_connection(split_address(address))
                    connections.append(opened.enter_context(connection))
                    connection.sendall(sent)
                await turns(count)
                await runner.stop()
            assert place.is_free(), f"after {count} turns"
            for connection in connections:
                await read_to_end(connection)


async def read_to_end(connection):
    connection.setblocking(False)
    with contextlib.suppress(ConnectionError):
        async with asyncio.timeout(PATIENCE_S):
            while await asyncio.get_running_loop().sock_recv(connection, 65536):
                pass


async def test_a_stop_awaits_the_requests_that_it_cancels():
    began = asyncio.Event()

    async def endless(scope, receive, send):
        began.set()
        await asyncio.Event().wait()

    server = Http1Server(endless, [listen("127.0.0.1", 0)])
    with socket.create_connection(server.sockets[0].getsockname()) as connection:
        async with nothing_left(grace_s=0):
            await server.start()
            connection.sendall(REQUEST)
            await began.wait()
            await server.stop(0)


async def test_a_port_that_fails_to_stop_leaves_nothing_running(place):
    class FailingPort(MetricsPort):
        async def stop(self):
            raise OSError("it cannot stop")

    async with nothing_left(grace_s=0):
        runner = library_runner(place)
        runner.ports.insert(0, FailingPort(runner, []))
        runner.background["endless"] = asyncio.Event().wait
        await runner.start()
        with pytest.raises(OSError, match="cannot stop"):
            await runner.stop()
    assert place.is_free()


async def test_a_stop_says_that_it_waits_for_a_stalled_disk(place, monkeypatch, caplog):
    monkeypatch.setattr("consensus.node.lifecycle.SLOW_STOP_S", 0.1)
    stalls, continues, write = threading.Event(), threading.Event(), os.pwrite

    def stalled_write(*arguments):
        if threading.current_thread() is not threading.main_thread():
            stalls.set()
            continues.wait(2 * PATIENCE_S)
        return write(*arguments)

    async with Node(Counter(), create_engine(place.settings())) as node:
        await proxy(node, Counter).add.aio()
        monkeypatch.setattr(os, "pwrite", stalled_write)
        adding = asyncio.ensure_future(node.propose(Counter.encode("add")))
        await wait_until(stalls.is_set, PATIENCE_S)
        stopping = asyncio.create_task(node.stop())
        await wait_until(lambda: "its disk has stalled" in caplog.text, PATIENCE_S)
        assert not stopping.done()
        continues.set()
        await stopping
        await asyncio.gather(adding, return_exceptions=True)
    assert place.is_free()
