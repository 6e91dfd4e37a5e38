"""Silent connections, slow name servers, dead addresses, and unusable own addresses."""

import asyncio
import contextlib
import itertools
import socket
import threading

import pytest

from consensus.errors import ConfigError
from consensus.runtime.net import connections, resolver
from consensus.runtime.net.addresses import is_ip_address
from consensus.transport import frames, liveness
from consensus.transport import wire_pb2 as wire
from consensus.transport.codec import pack
from consensus.transport.dialling import connect
from consensus.transport.listening import listen_for_peers
from consensus.transport.peer import TLS_DIAL_TIMEOUT_S
from tests.consensus.transport.parties import dials_over, party
from tests.interop import free_ports
from tests.logs import capture_logs
from tests.waiting import wait_until


class Names:
    """Replaces the system's resolver. Lookups of the names in ``hanging`` wait for ``release``."""

    def __init__(self):
        self.addresses, self.hanging, self.asked = {}, set(), []
        self.release = threading.Event()
        self.error = socket.EAI_NONAME

    def getaddrinfo(self, host, port, *_, **__):
        self.asked.append(host)
        if host in self.hanging:
            self.release.wait(60)
        found = [host] if is_ip_address(host) else self.addresses.get(host)
        if not found:
            raise socket.gaierror(self.error, "no such name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, port)) for ip in found]


@pytest.fixture
def names(monkeypatch):
    names = Names()
    monkeypatch.setattr(socket, "getaddrinfo", names.getaddrinfo)
    monkeypatch.setattr(resolver, "_names", {})
    yield names
    names.release.set()


async def test_hanging_name_delays_no_other_and_its_late_answer_is_kept(names, monkeypatch):
    names.addresses = {"slow.test": ["127.0.0.2"], "fast.test": ["127.0.0.3"]}
    names.hanging = {"slow.test"}
    with monkeypatch.context() as patch:
        patch.setattr(resolver, "LOOKUP_TIMEOUT_S", 0.002)
        patch.setattr(resolver, "REPEAT_S", 0.001)
        for _ in range(50):
            with pytest.raises(TimeoutError, match=r"'slow\.test' was not resolved"):
                await resolver.resolve("slow.test")
    assert len(names.asked) <= resolver.THREADS_PER_NAME_MAX
    assert await resolver.resolve("fast.test") == ["127.0.0.3"]
    names.release.set()
    await wait_until(lambda: bool(resolver.known_addresses("slow.test")))
    names.release.clear()
    assert await resolver.resolve("slow.test") == ["127.0.0.2"]


async def test_addresses_are_kept_only_while_the_name_server_fails(names, monkeypatch):
    monkeypatch.setattr(resolver, "REFRESH_TIMEOUT_S", 30)
    await asyncio.get_running_loop().shutdown_default_executor()  # as after the main thread's end
    for ip in ("127.0.0.2", "127.0.0.3"):
        names.addresses = {"bob.test": [ip]}
        assert await resolver.resolve("bob.test") == [ip]
    names.addresses, names.error = {}, socket.EAI_AGAIN
    assert await resolver.resolve("bob.test") == ["127.0.0.3"]
    names.error = socket.EAI_NONAME
    with pytest.raises(socket.gaierror):
        await resolver.resolve("bob.test")


async def test_dead_address_does_not_hide_the_next(names):
    """A listener whose queue is full drops packets."""
    (port,) = free_ports(1)
    names.addresses = {"bob.test": ["127.0.0.2", "127.0.0.1"]}
    with (
        socket.create_server(("127.0.0.2", port), backlog=0),
        socket.create_connection(("127.0.0.2", port)),
        socket.create_server(("127.0.0.1", port)),
    ):
        _, writer = await asyncio.wait_for(connect(f"bob.test:{port}", None, 600), 30)
        assert writer.get_extra_info("peername")[0] == "127.0.0.1"
        writer.close()
        await writer.wait_closed()


async def test_silent_address_is_tried_during_the_whole_timeout(monkeypatch):
    """The partition ends just before the timeout of a peer with TLS."""
    answered = round(TLS_DIAL_TIMEOUT_S / connections.ATTEMPT_DELAY_S)
    attempts = itertools.count(1)

    async def connect_socket(*_):
        if next(attempts) < answered:
            await asyncio.Event().wait()
        return "connected"

    monkeypatch.setattr(connections, "ATTEMPT_DELAY_S", 0.001)
    monkeypatch.setattr(connections, "_connect_socket", connect_socket)
    assert await connections.open_socket(["127.0.0.1"], 1, 30) == "connected"


@pytest.mark.parametrize(
    ("address", "cause"),
    [
        ("192.0.2.9:7001", "not an address of this machine.*listen="),
        ("unknown.test:7001", "cannot be resolved.*listen="),
    ],
)
async def test_error_about_own_address_names_the_cause(names, address, cause):
    with pytest.raises(ConfigError, match=cause):
        await listen_for_peers(address)


async def test_own_name_on_loopback_is_reported(names):
    names.addresses = {"own.test": ["127.0.1.1"], "localhost": ["127.0.0.1"]}
    with capture_logs() as logs:
        for host in names.addresses:
            (bound,) = await listen_for_peers(f"{host}:0")
            bound.close()
    assert [line["resolved"] for line in logs] == ["127.0.1.1"]


@pytest.fixture
async def proxied(monkeypatch):
    """ann reaches bob through a proxy; ``gates`` has an event that each connection waits for."""
    monkeypatch.setattr(liveness, "silence_s", lambda _: 0.1)
    monkeypatch.setattr(liveness, "CLOSE_AFTER_SILENCES", 600)
    monkeypatch.setattr(frames, "RECEIPT_INTERVAL_S", 0.0)
    ports = free_ports(2)
    ann, bob = party("ann", ports[0]), party("bob", ports[1])
    gates, tasks, accepting = [], [], asyncio.Event()
    accepting.set()

    async def copy(reader, writer, gate):
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(4096):
                await gate.wait()
                writer.write(data)

    async def forward(reader, writer):
        tasks.append(asyncio.current_task())
        gates.append(gate := asyncio.Event())
        if accepting.is_set():
            gate.set()
        answers, upstream = await asyncio.open_connection("127.0.0.1", ports[1])
        await asyncio.gather(copy(reader, upstream, gate), copy(answers, writer, gate))

    await bob.transport.start()
    proxy = await asyncio.start_server(forward, "127.0.0.1", 0)
    ann.transport.add_peer("bob", f"127.0.0.1:{proxy.sockets[0].getsockname()[1]}")
    await wait_until(lambda: ann.transport.connected("bob"))
    yield ann, bob, gates, accepting
    await ann.transport.stop()
    accepting.set()
    for gate in gates:
        gate.set()
    await dials_over([bob])
    await asyncio.gather(*tasks)
    proxy.close()
    await bob.transport.stop()


async def test_silent_connection_is_replaced(proxied):
    ann, bob, gates, _ = proxied
    gates[0].clear()

    def arrives():
        ann.transport.send("bob", wire.Envelope(term=7))
        ann.transport.flush()
        return ("ann", 7) in bob.heard

    await wait_until(arrives, 30)
    gates[0].set()
    await wait_until(lambda: len(bob.transport._readers["ann"]) == 1)
    assert ("ann", -1) not in bob.heard, "the end of a replaced connection starts no election"
    assert bob.transport.releases["ann"]


async def test_a_busy_connection_is_pinged_only_for_the_metrics(proxied, monkeypatch):
    ann, *_ = proxied
    peer, pings, checks = ann.transport._peers["bob"], [], []
    send, wait = peer.send, asyncio.wait

    async def wait_with_traffic(tasks, **options):
        if asyncio.current_task() is peer.task:
            checks.append(len(pings))
            send(wire.Envelope(term=7))
            peer.flush()
        return await wait(tasks, **options)

    monkeypatch.setattr(liveness.Receipts, "is_silent", False)
    monkeypatch.setattr(asyncio, "wait", wait_with_traffic)
    monkeypatch.setattr(peer, "send", lambda it: (pings.append(it.ping), send(it)))
    await wait_until(lambda: len(checks) > liveness.CHECKS_PER_SAMPLE, 30)
    assert checks[liveness.CHECKS_PER_SAMPLE] - checks[0] == 1


async def test_connection_ends_after_a_damaged_length(proxied, monkeypatch):
    """The receiver would wait for the rest of that frame, and confirm all data meanwhile."""
    monkeypatch.setattr(liveness.Receipts, "is_silent", False)
    ann, bob, _, _ = proxied
    damaged = bytearray(pack(wire.Envelope(term=6)))
    damaged[3] ^= 0x10
    ann.transport._peers["bob"].writer.write(bytes(damaged))

    def arrives():
        ann.transport.send("bob", wire.Envelope(term=7))
        ann.transport.flush()
        return ("ann", 7) in bob.heard

    await wait_until(arrives, 30)


async def test_long_frame_is_not_taken_for_damage(proxied, monkeypatch):
    monkeypatch.setattr(liveness.Receipts, "is_silent", False)
    ann, bob, _, _ = proxied
    for term in (6, 7):
        ann.transport.send("bob", wire.Envelope(term=term, snapshot_chunk=bytes(200_000)))
        ann.transport.flush()
    await wait_until(lambda: ("ann", 7) in bob.heard, 30)
    assert ann.transport.traffic["bob"].disconnects == 0


async def test_busy_peer_loses_no_message(proxied):
    ann, bob, gates, accepting = proxied
    accepting.clear()
    gates[0].clear()
    await wait_until(lambda: len(gates) > 1, 30)
    ann.transport.send("bob", wire.Envelope(term=7))
    ann.transport.flush()
    gates[0].set()
    await wait_until(lambda: ("ann", 7) in bob.heard, 30)
    assert ann.transport.traffic["bob"].disconnects == 0
