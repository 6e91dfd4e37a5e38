"""Unreachable peers are logged once with the reason, and when they return."""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import Iterator
from typing import Any, NoReturn

import pytest

from consensus.transport import dialling, peer
from consensus.transport.dialling import LogThrottle, unreachable_reason
from tests.consensus.transport.parties import Party, party
from tests.interop import free_ports
from tests.logs import capture_logs
from tests.waiting import wait_until

UNREACHABLE = "a peer cannot be reached"


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer, "UNREACHABLE_S", 0.0)
    monkeypatch.setattr(peer, "RETRY_MAX_S", 0.02)
    monkeypatch.setattr(peer, "DIAL_TIMEOUT_S", 0.2)
    monkeypatch.setattr(peer, "HELLO_TIMEOUT_S", 0.2)


@pytest.fixture
def logs() -> Iterator[list[Any]]:
    with capture_logs() as captured:
        yield captured


async def attempts(ann: Party, count: int) -> None:
    """Wait until ``ann`` has failed to connect ``count`` times."""
    connection = ann.transport._peers["bob"]
    seen: list[object] = []
    log_failure = connection._log_failure

    def counted(*failure: Any) -> None:
        seen.append(failure)
        log_failure(*failure)

    connection._log_failure = counted  # type: ignore[method-assign]
    await wait_until(lambda: len(seen) >= count)


async def test_unreachable_peer_is_logged_once_and_when_it_returns(
    logs: list[Any],
) -> None:
    first, second = free_ports(2)
    ann, bob = party("ann", first), party("bob", second)
    await ann.transport.start()
    ann.transport.add_peer("bob", f"127.0.0.1:{second}")
    await attempts(ann, 10)
    told = [line for line in logs if line["event"] == UNREACHABLE]
    assert [line["reason"] for line in told] == ["connection refused: no member listens there"]
    assert told[0]["log_level"] == "warning"
    await bob.transport.start()
    await wait_until(lambda: ann.transport.connected("bob"))
    assert logs[-1]["event"] == "peer reconnected"
    await ann.transport.stop()
    await bob.transport.stop()


async def test_a_peer_that_connects_is_dialled_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer, "RETRY_MIN_S", 3600)
    monkeypatch.setattr(peer, "DIAL_TIMEOUT_S", 30)
    monkeypatch.setattr(peer, "HELLO_TIMEOUT_S", 30)
    first, second = free_ports(2)
    ann, bob = party("ann", first), party("bob", second)
    await ann.transport.start()
    ann.transport.add_peer("bob", f"127.0.0.1:{second}")
    await attempts(ann, 1)
    await bob.transport.start()
    bob.transport.add_peer("ann", f"127.0.0.1:{first}")
    await wait_until(lambda: ann.transport.connected("bob"))
    await ann.transport.stop()
    await bob.transport.stop()


async def test_unresolved_host_name_is_logged(
    logs: list[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    def fails(*_: object, **__: object) -> NoReturn:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    ann = party("ann", free_ports(1)[0])
    await ann.transport.start()
    monkeypatch.setattr(socket, "getaddrinfo", fails)
    ann.transport.add_peer("bob", "bob.example:2380")
    await attempts(ann, 5)
    await ann.transport.stop()
    (line,) = [line for line in logs if line["event"] == UNREACHABLE]
    assert line["reason"] == "its host name cannot be resolved: Name or service not known"
    assert line["address"] == "bob.example:2380"


async def test_other_protocols_are_logged(logs: list[Any]) -> None:
    """One port does not answer, another one speaks HTTP."""

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async def http(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    ann = party("ann", free_ports(1)[0])
    await ann.transport.start()
    reasons = []
    for answer in (silent, http):
        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        ann.transport.add_peer("bob", f"127.0.0.1:{port}")
        await attempts(ann, 3)
        ann.transport.remove_peer("bob")
        server.close()
        reasons.append([line["reason"] for line in logs if line["event"] == UNREACHABLE])
        logs.clear()
    await ann.transport.stop()
    assert reasons[0] == ["it did not answer in time"]
    assert len(reasons[1]) == 1
    assert reasons[1][0].startswith("the server there is not a member: ")


def test_log_throttle(monkeypatch: pytest.MonkeyPatch) -> None:
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    repeats = LogThrottle()
    assert [repeats.is_due("a"), repeats.is_due("a"), repeats.is_due("b")] == [True, False, True]
    now[0] = dialling.REPEAT_S
    assert repeats.is_due("a")
    assert [repeats.clear(), repeats.clear()] == [True, False]
    for number in range(10 * dialling.REMEMBERED_MAX):
        assert repeats.is_due(number)
    assert len(repeats._logged) == dialling.REMEMBERED_MAX


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (OSError(113, "x"), "no route to host"),
        (BrokenPipeError(32, "x"), "ended the connection"),
        (ssl.SSLError("odd"), "odd"),
        (ssl.SSLError(1, "odd"), "odd"),
        (ValueError(), "ValueError"),
    ],
)
def test_unreachable_reason(error: Exception, reason: str) -> None:
    assert reason in unreachable_reason(error)
