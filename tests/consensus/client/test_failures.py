"""Calls, operations and deployments give one reason for a failed connection."""

import contextlib
import socket
import socketserver
import threading

import pytest
from click.testing import CliRunner

from consensus import MethodMachine, SyncClient, command
from consensus.cli.app import main
from consensus.client import failures, wire
from consensus.errors import ConsensusError
from consensus.launcher.ports import free_addresses
from consensus.launcher.processes import spawn, stop_all
from consensus.runtime.net.addresses import split_address
from tests.interop import require_program
from tests.waiting import wait_until_sync

SECRET = "the secret of this test group"
WAIT_S = 60
HAPROXY = """
global
    maxconn 100
    nbthread 1
listen members
    mode tcp
    bind {address}
    retries 0
    timeout connect 1m
    timeout client 1h
    timeout server 1h
    tcp-request inspect-delay 1h
    tcp-request content accept if {{ req.ssl_hello_type 1 }}
    server member {member}
"""


class Shop(MethodMachine, label="v1"):
    @command
    def sell(self): ...


def closes_at_once(connection):
    """Act like a load balancer without members."""


def has_no_backend(connection):
    connection.recv(10_000)
    connection.sendall(
        b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    )


def is_frozen(connection):
    while connection.recv(10_000):
        pass


@contextlib.contextmanager
def serving(handle):
    """Yield an address at which ``handle`` gets each connection; None leaves the port closed."""
    (address,) = free_addresses(1)
    if handle is None:
        yield address
        return

    def handler(connection, *_):
        with contextlib.suppress(OSError):
            handle(connection)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) as server:
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever, args=[0.01])
        thread.start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
            thread.join()


def error_of_call(client):
    with pytest.raises(ConsensusError) as raised:
        client.query(b"", timeout_s=0.2)
    return str(raised.value)


def deploy(address, marker, secret=None):
    arguments = ["switch", "--machine", f"{__name__}:Shop", "--endpoints", address, "--allow-down"]
    arguments += ["--timeout=0.1", "--wait=0", "--", "touch", str(marker)]
    return CliRunner().invoke(main, arguments, env={"RAFTYARD_SECRET": secret})


@pytest.mark.slow_variants
@pytest.mark.parametrize("secret", [None, SECRET], ids=["plain", "secret"])
@pytest.mark.parametrize(
    ("handle", "reason"),
    [(None, "unreachable"), (closes_at_once, "closed"), (is_frozen, "timeout")],
)
def test_no_secret_is_blamed_without_evidence(handle, reason, secret):
    with serving(handle) as address, SyncClient(address, secret=secret) as client:
        (status,) = client.status(0.2 if handle is is_frozen else WAIT_S).values()
        assert status["reason"] == reason
        assert "secret" not in status["error"]
        wait_until_sync(lambda: status["error"] in error_of_call(client), WAIT_S)


@pytest.mark.slow
@pytest.mark.parametrize(("own", "other"), [(SECRET, None), (SECRET, SECRET + "?"), (None, SECRET)])
def test_a_member_with_another_secret_refuses(start_members, own, other):
    (member,) = start_members(secret=own)
    with SyncClient(member.address, secret=other) as client:
        (status,) = client.status(WAIT_S).values()
        assert status["reason"] == "refused"
        assert "secret" in status["error"]
        with pytest.raises(ConsensusError, match="secret"):
            client.skip_entry(1)
        wait_until_sync(lambda: status["error"] in error_of_call(client), WAIT_S)


@pytest.mark.slow
@pytest.mark.parametrize("handle", [None, closes_at_once, has_no_backend])
def test_a_group_that_is_down_is_deployed_behind_a_balancer(handle, tmp_path):
    with serving(handle) as address:
        result = deploy(address, tmp_path / "deployed")
    assert (result.exit_code, (tmp_path / "deployed").exists()) == (3, True), result.output
    assert "secret" not in result.output


@contextlib.contextmanager
def waiting_for_hello(member, directory):
    """Yield the address of a balancer that chooses its member after the first message of TLS."""
    (address,) = free_addresses(1)
    (config := directory / "haproxy.cfg").write_text(HAPROXY.format(address=address, member=member))
    process = spawn([require_program("haproxy"), "-db", "-f", str(config)], directory / "log")

    def listens():
        with socket.socket() as probe:
            return not probe.connect_ex(split_address(address))

    try:
        wait_until_sync(listens, WAIT_S)
        yield address
    finally:
        stop_all([process])


@pytest.mark.slow
def test_a_balancer_that_waits_for_tls_refuses_only_with_a_member(
    start_members, tmp_path, monkeypatch
):
    (member,) = start_members(secret=SECRET)
    with waiting_for_hello(member.address, tmp_path) as address:
        result = deploy(address, tmp_path / "deployed", SECRET + "?")
    assert not (tmp_path / "deployed").exists()
    assert "secret" in result.output

    monkeypatch.setattr(failures, "SILENCE_S_MIN", 2.0)  # for a balancer on a loaded host
    with serving(None) as down, waiting_for_hello(down, tmp_path) as address:
        result = deploy(address, tmp_path / "deployed", SECRET)
    assert (tmp_path / "deployed").exists(), result.output
    assert "secret" not in result.output


def test_the_facts_of_a_failure_reach_the_client():
    failure = wire.decode_error(wire.encode_failure(KeyError("a")))
    assert failure._failed == {"error": "KeyError", "message": "'a'"}
