"""The client port with clients that read their answers slowly, or not at all."""

import contextlib
import http.client
import json
import select
import socket
import ssl
import struct
from types import SimpleNamespace

import pytest

from consensus import MethodMachine, Replica, SyncClient, command, proxy, query
from consensus.client.frames import UPGRADE_REQUEST, UPGRADE_RESPONSE, encode_frame
from consensus.hosting.ports import unread
from consensus.launcher.ports import free_addresses
from consensus.runtime.net import request_limits
from consensus.runtime.net.addresses import split_address
from consensus.runtime.security.secret import secret_contexts
from tests.waiting import wait_until_sync

SIZE = 8_000_000
"""More than the system's buffers hold."""
SECRET = "the secret of this test group"


class Texts(MethodMachine):
    def __init__(self):
        self.text = ""

    @command
    def store(self, size: int, note: str = "") -> None:
        self.text = "x" * size

    @command
    def make(self) -> str:
        return "x" * SIZE

    @query
    def read(self) -> str:
        return "x" * SIZE

    @query
    def size(self) -> int:
        return len(self.text)


def post(path, body=b"{}", headers=b""):
    head = b"POST %b HTTP/1.1\r\nHost: a\r\n%bContent-Length: %d\r\n\r\n"
    return head % (path, headers, len(body)) + body


READ, MAKE = Texts.encode("read"), Texts.encode("make")
QUERIES = {
    "http": post(b"/query", READ),
    "frame": encode_frame([1, "query", 60, "linearizable"], READ),
}
COMMANDS = {
    "http": post(b"/propose", MAKE),
    "frame": encode_frame([1, "propose", 60, [len(MAKE)]], MAKE),
}
both_protocols = pytest.mark.parametrize("kind", ["http", "frame"])


@pytest.fixture(params=[None, SECRET], ids=["plain", "tls"])
def port(request, tmp_path):
    secret, (peer, address) = request.param, free_addresses(2)
    replica = Replica("a", {"a": peer}, tmp_path, client_address=address, secret=secret)
    texts = replica.replicate(Texts())

    async def find():
        return request_limits.request_memory()

    def ask(data):
        connection = opened.enter_context(socket.socket())
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 << 10)
        connection.settimeout(60)
        connection.connect(split_address(address))
        if secret:
            contexts = secret_contexts(secret)
            connection = opened.enter_context(
                contexts.client.wrap_socket(connection, server_hostname=contexts.server_name)
            )
        if not data.startswith(b"POST"):
            connection.sendall(UPGRADE_REQUEST + b"\r\n")
            assert connection.recv(1000) == UPGRADE_RESPONSE
        connection.sendall(data)
        return connection

    def hold(data):
        """Return a connection whose answer waits in the member."""
        before = set(memory.unread.copy())
        connection = ask(data)
        wait_until_sync(lambda: memory.unread.copy().keys() - before, 60)
        return connection

    with replica, contextlib.ExitStack() as opened:
        replica.wait_ready()
        memory = replica._get_dispatcher().portal.run(find())
        yield SimpleNamespace(
            replica=replica, texts=texts, memory=memory, ask=ask, hold=hold, address=address,
            secret=secret,
        )  # fmt: skip


def answer(connection, kind):
    """Return the body of the next response or frame."""
    if kind == "http":
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            return response.read()
    with connection.makefile("rb") as file:
        return file.read(struct.unpack("<II", file.read(8))[0])


def wait_for_reset(connection):
    """Wait for the end of a connection without reading from it."""
    poll = select.poll()
    poll.register(connection, select.POLLHUP)
    assert poll.poll(30_000)


def stall_after(monkeypatch, name, seconds):
    monkeypatch.setattr(unread, "CHECK_S", 0.01)
    monkeypatch.setattr(request_limits, name, seconds)


@pytest.mark.slow_variants
@both_protocols
def test_queries_are_refused_until_earlier_answers_are_read(port, monkeypatch, kind):
    monkeypatch.setattr(unread, "UNREAD_BYTES_MAX", SIZE // 8)
    monkeypatch.setattr(request_limits, "PRECEDENCE_S", 600)
    first, second = port.hold(QUERIES[kind]), port.hold(QUERIES[kind])
    third = port.ask(QUERIES[kind])
    assert b"queue_full" in answer(third, kind)
    assert b"answered" in answer(port.ask(post(b"/query", Texts.encode("size"))), "http")
    assert answer(port.ask(COMMANDS[kind]), kind).count(b"xx") == SIZE // 2
    assert answer(first, kind).count(b"xx") == SIZE // 2
    third.sendall(QUERIES[kind])
    for connection in third, second:
        assert answer(connection, kind).count(b"xx") == SIZE // 2
    wait_until_sync(lambda: port.memory.unread_bytes == 0, 60)


@pytest.mark.slow_variants
@both_protocols
def test_results_of_commands_displace_the_oldest_answer(port, monkeypatch, kind):
    monkeypatch.setattr(unread, "CLOSING_BYTES", SIZE // 8)
    first, second = port.hold(COMMANDS[kind]), port.ask(COMMANDS[kind])
    wait_for_reset(first)
    assert answer(second, kind).count(b"xx") == SIZE // 2


@pytest.mark.slow_variants
def test_a_stalled_client_ends_sooner_if_its_memory_is_needed(port, monkeypatch):
    monkeypatch.setattr(unread, "UNREAD_BYTES_MAX", SIZE // 8)
    stall_after(monkeypatch, "PRECEDENCE_S", 0.05)
    monkeypatch.setattr(request_limits, "STALLED_S", 600)
    first = port.hold(QUERIES["http"])
    port.ask(QUERIES["http"])
    wait_for_reset(first)


@pytest.mark.slow
def test_stalled_clients_end_and_an_idle_watch_stays(port, monkeypatch):
    port.texts.store(SIZE)
    monkeypatch.setattr(unread, "CHECK_S", 0.01)
    with (
        SyncClient(port.address, secret=port.secret) as client,
        proxy(client, Texts, timeout_s=60).size.watch() as sizes,
    ):
        assert sizes.get(60) == SIZE
        idle = port.ask(QUERIES["frame"])
        answer(idle, "frame")
        poll = encode_frame([1, "poll", 60, "query", "", None, False, False], READ)
        closing = post(b"/query", READ, b"Connection: close\r\n")
        stalled = [port.hold(each) for each in (*QUERIES.values(), poll, closing, post(b"/backup"))]
        monkeypatch.setattr(request_limits, "STALLED_S", 0.05)
        for connection in stalled:
            wait_for_reset(connection)
        monkeypatch.undo()
        wait_until_sync(lambda: port.memory.unread_bytes == 0, 60)
        idle.sendall(QUERIES["frame"])
        assert len(answer(idle, "frame")) > SIZE
        port.texts.store(1)
        assert sizes.get(60) == 1


def test_small_steps_of_a_slow_reader_are_progress(port, monkeypatch):
    monkeypatch.setattr(unread, "CHECK_S", 1000)  # the test makes the checks
    monkeypatch.setattr(request_limits, "STALLED_S", 1500)
    monkeypatch.setattr(request_limits, "PRECEDENCE_S", 1500)
    connection = port.hold(QUERIES["http"])
    (buffer,) = port.memory.unread

    async def has_progressed():
        buffer._timer.cancel()
        buffer._stalled_s = 0
        buffer._check()
        return buffer._stalled_s == 0

    run = port.replica._get_dispatcher().portal.run
    with http.client.HTTPResponse(connection) as response:
        response.begin()
        for _ in range(3):
            wait_until_sync(lambda: not run(has_progressed()), 60)
            assert len(response.read(100_000)) == 100_000
            wait_until_sync(lambda: run(has_progressed()), 30)
        assert response.read().endswith(b'xx", "raised": false}')


@pytest.mark.slow_variants
def test_an_answer_is_complete_although_its_connection_closes(port):
    connections = [port.hold(post(b"/query", READ, b"Connection: close\r\n"))]
    if not isinstance(connections[0], ssl.SSLSocket):
        connections.append(port.hold(QUERIES["http"]))
        connections[1].shutdown(socket.SHUT_WR)
    for connection in connections:
        assert len(json.loads(answer(connection, "http"))["result"]) == SIZE
        assert connection.recv(1) == b""


def test_a_pipelined_request_waits_until_the_earlier_answer_is_read(port):
    store = post(b"/propose", Texts.encode("store", size=1), b"Connection: close\r\n")
    connection = port.hold(QUERIES["http"] + store)
    port.texts.store(2)
    assert port.texts.size() == 2
    with connection.makefile("rb") as file:
        assert file.read().count(b"HTTP/1.1 200") == 2
    assert port.texts.size() == 1


@pytest.mark.slow
def test_a_member_holds_its_log_for_one_client(port):
    for _ in range(300):  # several blocks
        port.texts.store(0, "x" * 40_000)
    connection = port.hold(post(b"/log"))
    assert b"queue_full" in answer(port.ask(post(b"/log")), "http")
    assert len(json.loads(answer(connection, "http"))["entries"]) >= 300
    assert b"answered" in answer(port.ask(post(b"/log", b'{"last": 1}')), "http")


@pytest.mark.slow
def test_a_stop_ends_connections_with_unread_answers(port):
    connections = [port.hold(each) for each in QUERIES.values()]
    port.replica.stop()
    assert not port.memory.unread
    for connection in connections:
        wait_for_reset(connection)
