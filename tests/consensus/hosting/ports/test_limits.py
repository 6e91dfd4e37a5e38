"""The ports of a member with too many connections, and with requests that do not end."""

import contextlib
import json
import os
import resource
import select
import socket
import tempfile

import pytest

from consensus import ConfigError, SyncClient, proxy
from consensus.client.frames import UPGRADE_REQUEST, UPGRADE_RESPONSE, encode_frame
from consensus.launcher.ports import free_addresses
from consensus.runtime.net import request_limits
from consensus.runtime.net.addresses import split_address
from consensus.runtime.security.secret import derive_contexts
from tests.consensus.calls.ledger import Ledger
from tests.consensus.served import Notes, Served
from tests.waiting import wait_until_sync

SIZE = 400_000
QUERY = Ledger.encode("balance", account="a").ljust(SIZE)
FRAME = encode_frame([1, "query", 60, "linearizable"], QUERY)
POST = b"POST /query HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%b" % (SIZE, QUERY)


def receive(connection):
    """Return the next frame or HTTP response."""
    data = connection.recv(1000)
    while data.startswith(b"HTTP") and not data.endswith(b"\r\n0\r\n\r\n"):
        more = connection.recv(1000)
        assert more, data
        data += more
    return data


@pytest.fixture
def connect():
    with contextlib.ExitStack() as opened:

        def connect(address, data=b"", *, upgrade=False):
            connection = opened.enter_context(socket.create_connection(split_address(address), 60))
            if upgrade:
                connection.sendall(UPGRADE_REQUEST + b"\r\n")
                assert connection.recv(1000) == UPGRADE_RESPONSE
            connection.sendall(data)
            return connection

        yield connect


@pytest.fixture
def memory(member):
    async def find():
        return request_limits.request_memory()

    member.ledger.book("a")
    return member.replica._get_dispatcher().portal.run(find())


@pytest.mark.slow
@pytest.mark.parametrize("port", ["client", "metrics", "peer", "pysyncobj"])
def test_connections_leave_descriptors_for_the_log(tmp_path, connect, port):
    (metrics,) = free_addresses(1)
    flags = ["--engine=pysyncobj"] * (port == "pysyncobj")
    with (
        Served(tmp_path, f"--listen-metrics-urls=http://{metrics}", *flags, size=1) as served,
        SyncClient(served.endpoints) as client,
    ):
        notes, pid = proxy(client, Notes, timeout_s=60), served.processes["ann"].pid
        assert notes.add("before") == 1
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (66, 66))
        addresses = {"client": served.clients["ann"], "metrics": metrics}
        idle = [connect(addresses.get(port, served.peers["ann"])) for _ in range(70)]
        wait_until_sync(lambda: "too many connections" in served.log("ann").read_text(), 60)
        assert len(os.listdir(f"/proc/{pid}/fd")) < 60
        assert notes.add("during") == 2
        for connection in idle:
            connection.close()
        with SyncClient(served.endpoints) as later:
            assert proxy(later, Notes, timeout_s=60).add("after") == 3


@pytest.mark.parametrize("has_precedence", [True, False])
@pytest.mark.parametrize("data", [POST, FRAME], ids=["http", "frame"])
def test_an_upload_beyond_the_limit_is_refused_and_can_be_repeated(
    member, memory, connect, monkeypatch, data, has_precedence
):
    monkeypatch.setattr(request_limits, "UNFINISHED_BYTES_MAX", SIZE * 3 // 2)
    monkeypatch.setattr(request_limits, "PRECEDENCE_S", 600 if has_precedence else 0)
    first = connect(member.address, data[:-1], upgrade=data is FRAME)
    wait_until_sync(lambda: memory.unfinished_bytes >= SIZE - 1, 60)
    second = connect(member.address, data[:-1], upgrade=data is FRAME)
    kept, refused = (first, second) if has_precedence else (second, first)
    assert b"queue_full" in receive(refused)
    assert member.ledger.balance("a") == 1
    for connection, rest in (kept, data[-1:]), (refused, data[-1:] + data):
        connection.sendall(rest)
        assert (b'"result": 1' if data is POST else b",1,null]") in receive(connection)
    wait_until_sync(lambda: memory.unfinished_bytes == memory.unanswered_bytes == 0, 60)


def test_headers_count_until_their_connection_ends(member, memory, connect):
    connection = connect(member.address, b"GET / HTTP/1.1\r\nCookie: ".ljust(SIZE, b"a"))
    wait_until_sync(lambda: memory.unfinished_bytes == SIZE, 60)
    connection.close()
    wait_until_sync(lambda: memory.unfinished_bytes == 0, 60)


def test_requests_that_wait_for_answers_are_limited(member, connect, monkeypatch):
    monkeypatch.setattr(request_limits, "UNANSWERED_BYTES_MAX", SIZE - 1)
    assert connect(member.address, POST).recv(1000).startswith(b"HTTP/1.1 429")
    response = connect(member.address, FRAME, upgrade=True).recv(1000)
    assert json.loads(response[8:])[3]["outcome"] == "queue_full"


def test_stalled_requests_end_and_idle_clients_stay(member, connect, monkeypatch):
    idle, body = connect(member.address, upgrade=True), connect(member.address, POST)
    assert receive(body).startswith(b"HTTP/1.1 400")  # the account is unknown
    frame = connect(member.address, upgrade=True)
    monkeypatch.setattr(request_limits, "STALLED_S", 0.05)
    body.sendall(POST[:100])
    frame.sendall(FRAME[:100])
    assert receive(body).startswith(b"HTTP/1.1 408")
    for stalled in body, frame, connect(member.address), connect(member.address, b"GET / HT"):
        with contextlib.suppress(ConnectionResetError):
            assert stalled.recv(1000) == b""
    assert select.select([idle], [], [], 0)[0] == []


def test_a_secret_needs_no_temporary_directory(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    if hasattr(os, "memfd_create"):  # conda's builds of Python lack it
        assert derive_contexts(os.urandom(16), b"salt", "test").server_name
        monkeypatch.delattr(os, "memfd_create")
    with pytest.raises(ConfigError, match="TMPDIR"):
        derive_contexts(os.urandom(16), b"salt", "test")


def test_silent_connections_do_not_keep_clients_from_a_handshake(
    start_members, connect, monkeypatch
):
    secret = "the secret of this test group"
    (member,) = start_members(secret=secret)
    monkeypatch.setattr("consensus.runtime.net.descriptors.HANDSHAKES_MAX", 70)
    silent = [connect(member.address) for _ in range(71)]
    silent[0].settimeout(25)  # shorter than the timeout of a handshake
    assert silent[0].recv(1) == b""
    with SyncClient(member.address, secret=secret) as client:
        assert proxy(client, Ledger, timeout_s=60).book("a") == 1
