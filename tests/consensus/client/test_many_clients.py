"""Clients with a secret that arrive together need few handshakes, and leave no buffers behind."""

import asyncio
import contextlib
import gc
import socket
import ssl
import weakref
from asyncio.sslproto import SSLProtocol

import pytest

from consensus import Client, NotLeader, SyncClient, proxy
from consensus.client import dialer
from consensus.client.endpoints import Endpoints
from consensus.launcher.ports import free_addresses, free_ports
from consensus.runtime.net import connections
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.descriptors import NEW_HANDSHAKES_MAX, Acceptor
from consensus.runtime.security.secret import secret_contexts
from consensus.runtime.system import IS_LINUX
from consensus.transport.handshake import TransportConfig
from tests.consensus.calls.ledger import Ledger
from tests.consensus.transport.parties import Party
from tests.waiting import wait_until

SECRET = "the secret of this test group"


@pytest.fixture
def tls_buffers(monkeypatch):
    """Weak references to the owners of asyncio's TLS buffers, with the garbage collector off."""
    created, create = [], SSLProtocol.__init__

    def record(self, *args, **named):
        created.append(weakref.ref(self))
        create(self, *args, **named)

    monkeypatch.setattr(SSLProtocol, "__init__", record)
    gc.disable()
    yield created
    gc.enable()


@pytest.fixture
def tls_objects(tls_buffers, monkeypatch):
    """Like ``tls_buffers``, plus OpenSSL's connections, which uvloop and blocking calls use too."""
    wrap = ssl.SSLContext.wrap_bio

    def record(*args, **named):
        tls_buffers.append(weakref.ref(session := wrap(*args, **named)))
        return session

    monkeypatch.setattr(ssl.SSLContext, "wrap_bio", record)
    return tls_buffers


def client_hello():
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        secret_contexts(SECRET).client.wrap_bio(ssl.MemoryBIO(), outgoing).do_handshake()
    return outgoing.read()


async def call(address):
    async with Client(address, secret=SECRET) as client:
        await proxy(client, Ledger, timeout_s=60).book.aio("a")


async def call_blocking(address):
    def book():
        with SyncClient(address, secret=SECRET) as client:
            proxy(client, Ledger, timeout_s=60).book("a")

    await asyncio.to_thread(book)


async def ask_over_http(address):
    def ask():
        _, context, name = secret_contexts(SECRET)
        plain = socket.create_connection(split_address(address), 60)
        with context.wrap_socket(plain, server_hostname=name) as secure:
            secure.sendall(b"GET /status HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert secure.recv(1 << 16).startswith(b"HTTP/1.1 200")

    await asyncio.to_thread(ask)


async def leave_during_the_handshake(address):
    reader, writer = await asyncio.open_connection(*split_address(address))
    with contextlib.closing(writer):
        writer.write(client_hello())
        assert await reader.read(1)


async def use_a_wrong_secret(address):
    async with Client(address, secret=SECRET.upper()) as client:
        with contextlib.suppress(NotLeader):
            await client._route.choose(60)


async def cancel_a_dial(_):
    loop = asyncio.get_running_loop()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        client = Client(f"127.0.0.1:{silent.getsockname()[1]}", secret=SECRET)
        client._route._dialers[0].dial()
        with (await loop.sock_accept(silent))[0] as accepted:
            assert await loop.sock_recv(accepted, 1)
            await client.close()


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    "visit",
    [
        call,
        call_blocking,
        ask_over_http,
        leave_during_the_handshake,
        use_a_wrong_secret,
        cancel_a_dial,
    ],
)
async def test_short_lived_clients_leave_no_buffers(start_members, tls_objects, monkeypatch, visit):
    monkeypatch.setattr(dialer, "CONNECT_TIMEOUT_S", 60)
    monkeypatch.setattr(connections, "ATTEMPT_DELAY_S", 60)
    (member,) = start_members(secret=SECRET)
    for count in (1, 10):
        tls_objects.clear()
        await asyncio.gather(*(visit(member.address) for _ in range(count)))
        assert len(tls_objects) >= count
        await wait_until(lambda: not any(buffer() for buffer in tls_objects), 20)


def peer(name, address, secret=SECRET, cluster="c"):
    server, client, _ = secret_contexts(secret)
    return Party(
        TransportConfig(
            node_id=name, cluster=cluster, listen=address, tls_server=server, tls_client=client
        )
    ).transport


@pytest.mark.parametrize("end", ["stop", "reset", "other secret", "other group"])
async def test_peers_leave_no_buffers(tls_objects, end):
    here, there = free_addresses(2)
    mistake = {"other secret": {"secret": SECRET.upper()}, "other group": {"cluster": "d"}}.get(
        end, {}
    )
    a, b = peer("a", here), peer("b", there, **mistake)
    async with contextlib.AsyncExitStack() as stack:
        for each in (a, b):
            await each.start()
            stack.push_async_callback(each.stop)
        a.add_peer("b", there)
        await wait_until(lambda: bool(a.failure("b")) if mistake else a.connected("b"), 60)
        opened = tls_objects.copy()
        assert opened
        if end == "stop":
            await b.stop()
        elif end == "reset":
            for reader in b._readers["a"]:
                connections.reset(reader._receipts)
            del reader
        await wait_until(lambda: not any(each() for each in opened), 20)
        opened = tls_objects.copy()
        a.remove_peer("b")
        await wait_until(lambda: not any(each() for each in opened), 20)


@contextlib.asynccontextmanager
async def backlog(abandoned, waiting):
    """Begin to accept when some clients have already left, and others wait behind them."""
    hello = client_hello()
    with socket.create_server(("127.0.0.1", 0)) as bound, contextlib.ExitStack() as stack:
        for number in range(abandoned + waiting):
            last = stack.enter_context(socket.create_connection(bound.getsockname(), 60))
            last.sendall(hello)
            if number < abandoned:
                last.close()
        acceptor = Acceptor(bound, asyncio.Protocol, secret_contexts(SECRET).server)
        try:
            yield last
        finally:
            await acceptor.stop()


@pytest.mark.skipif(not IS_LINUX, reason="other systems do not report the state of a connection")
async def test_abandoned_dials_cost_no_handshake(tls_buffers):
    async with backlog(abandoned=30, waiting=1) as last:
        assert await asyncio.to_thread(last.recv, 1)
        assert len(tls_buffers) == 1


async def test_other_work_runs_between_the_handshakes_of_a_backlog(tls_buffers):
    count = 4 * NEW_HANDSHAKES_MAX
    async with backlog(abandoned=0, waiting=count), asyncio.timeout(60):
        while (begun := len(tls_buffers)) < count:
            await asyncio.sleep(0)
            assert len(tls_buffers) - begun <= NEW_HANDSHAKES_MAX


@pytest.fixture
def gates(monkeypatch):
    """The dials of each of two endpoints wait until its event is set."""
    events, dial = [asyncio.Event(), asyncio.Event()], Endpoints._dial

    async def delayed(self, place, *args):
        await events[place].wait()
        return await dial(self, place, *args)

    monkeypatch.setattr(Endpoints, "_dial", delayed)
    monkeypatch.setattr(dialer, "CONNECT_TIMEOUT_S", 600)
    return events


@pytest.mark.parametrize("winner", [0, 1])
async def test_the_first_dial_that_succeeds_ends_the_others(member, gates, winner):
    async with Client([member.address] * 2) as client:
        ledger, dialers = proxy(client, Ledger, timeout_s=600), client._route._dialers
        with pytest.raises(NotLeader):
            await client._route.choose(0.01)
        booking = asyncio.create_task(ledger.book.aio("a"))
        await wait_until(lambda: all(each.dials for each in dialers), 30)
        gates[winner].set()
        assert await asyncio.wait_for(booking, 30) == 1
        assert not any(each.dials for each in dialers)


async def test_a_redial_does_not_end_the_dial_of_a_distant_member(member, gates):
    async with Client([member.address] * 2) as client:
        route, (near, distant) = client._route, client._route._dialers
        gates[0].set()
        route.failed(await route.choose(60))
        choosing = asyncio.create_task(route.choose(60))
        near.dial()
        await wait_until(lambda: near.successor is not None, 30)
        gates[1].set()
        assert await choosing is distant.link


async def test_a_refused_address_costs_one_task(monkeypatch):
    monkeypatch.setattr(connections, "ATTEMPT_DELAY_S", 60)
    tasks = []

    def create_task(loop, coroutine, **options):
        tasks.append(asyncio.Task(coroutine, loop=loop, **options))
        return tasks[-1]

    asyncio.get_running_loop().set_task_factory(create_task)
    try:
        with pytest.raises(ConnectionRefusedError):
            await connections.open_socket(["127.0.0.1"], *free_ports(1), 60)
    finally:
        asyncio.get_running_loop().set_task_factory(None)
    assert len(tasks) == 1
