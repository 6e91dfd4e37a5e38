"""Connections between members over mutual TLS, and refused certificates."""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from unittest import mock

import pytest

from consensus.transport import wire_pb2 as wire
from consensus.transport.handshake import TransportConfig, ask_members
from consensus.transport.tls import tls_error_reason
from tests.certificates import Authority
from tests.consensus.transport.parties import PATIENCE_S, Party, dials_over
from tests.interop import free_ports
from tests.logs import capture_logs
from tests.waiting import wait_until


def contexts(
    authority: Authority, name: str, *, trusts: Authority | None = None, expired: bool = False
) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """A member's two contexts."""
    cert, key = authority.sign(name, expired=expired)
    both = (ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
    for context in both:
        context.load_cert_chain(cert, key)
        context.load_verify_locations((trusts or authority).file)
    both[0].verify_mode = ssl.CERT_REQUIRED
    return both


@asynccontextmanager
async def parties(
    **tls: tuple[ssl.SSLContext, ssl.SSLContext] | None,
) -> AsyncIterator[dict[str, Party]]:
    """Connected members, by name."""
    ports = dict(zip(tls, free_ports(len(tls)), strict=True))
    running: dict[str, Party] = {}
    try:
        for name, both in tls.items():
            server, client = both or (None, None)
            address = f"127.0.0.1:{ports[name]}"
            party = Party(
                TransportConfig(
                    node_id=name,
                    cluster="c",
                    listen=address,
                    address=address,
                    tls_server=server,
                    tls_client=client,
                )
            )
            await party.transport.start()
            running[name] = party
        for name, party in running.items():
            for other in ports.keys() - {name}:
                party.transport.add_peer(other, f"127.0.0.1:{ports[other]}")
        yield running
    finally:
        await dials_over(list(running.values()))
        for party in running.values():
            await party.transport.stop()


async def connected(party: Party, *peers: str) -> None:
    await wait_until(
        lambda: all(party.transport.connected(peer) for peer in peers), PATIENCE_S, str(peers)
    )


@pytest.fixture
def authority(tmp_path: Path) -> Authority:
    return Authority(tmp_path)


async def test_messages_over_mutual_tls(authority: Authority) -> None:
    async with parties(a=contexts(authority, "a"), b=contexts(authority, "b")) as running:
        a, b = running["a"], running["b"]
        await connected(a, "b")
        for term in range(1, 200):
            chunk = bytes(term) * 100
            a.transport.send("b", wire.Envelope(term=term, snapshot_chunk=chunk))
        a.transport.flush()
        await wait_until(lambda: len(b.heard) == 199, PATIENCE_S, "all messages arrive")
        assert b.heard == [("a", term) for term in range(1, 200)]
        await a.transport.stop()
        await wait_until(lambda: b.heard[-1] == ("a", -1), PATIENCE_S, "the end is noticed")


@pytest.mark.parametrize(
    ("how", "to_others", "to_itself"),
    [
        ("foreign", "unable to get local issuer certificate", "may not accept this member's"),
        ("expired", "certificate has expired", "may not accept this member's certificate"),
        ("plain", "it ended the connection at once", None),
    ],
)
async def test_untrusted_member_is_refused(
    tmp_path: Path, authority: Authority, how: str, to_others: str, to_itself: str | None
) -> None:
    stranger = None
    if how == "foreign":
        stranger = contexts(Authority(tmp_path, "foreign"), "eve", trusts=authority)
    elif how == "expired":
        stranger = contexts(authority, "eve", expired=True)
    failures: list[dict[str, object]] = []
    asyncio.get_running_loop().set_exception_handler(lambda _, context: failures.append(context))
    honest = {name: contexts(authority, name) for name in ("a", "b")}
    with capture_logs() as logs:

        def told(about: str, reason: str) -> int:
            return sum(
                line.get("peer") == about and reason in str(line.get("reason")) for line in logs
            )

        async with parties(**honest, eve=stranger) as running:
            await connected(running["a"], "b")
            await connected(running["b"], "a")
            await wait_until(lambda: told("eve", to_others) == 2, PATIENCE_S, "both say why")
            if to_itself is not None:
                await wait_until(
                    lambda: told("a", to_itself) == told("b", to_itself) == 1,
                    PATIENCE_S,
                    "the stranger says why",
                )
            assert not any(running[name].transport.connected("eve") for name in honest)
            assert not any(running["eve"].transport.connected(name) for name in honest)
            running["a"].transport.send("b", wire.Envelope(term=7))
            running["a"].transport.flush()
            await wait_until(lambda: running["b"].heard == [("a", 7)], PATIENCE_S, "they go on")
            assert running["a"].heard == running["eve"].heard == []
        assert told("eve", to_others) == 2, "each says it once"
    assert failures == []


async def test_a_peer_that_ends_during_one_handshake_is_not_suspected(authority: Authority) -> None:
    def end_process(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        server.close()
        writer.transport.abort()

    server = await asyncio.start_server(end_process, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    async with server, parties(a=contexts(authority, "a")) as running:
        with capture_logs() as logs, mock.patch("consensus.transport.peer.UNREACHABLE_S", 0):
            running["a"].transport.add_peer("b", f"127.0.0.1:{port}")
            await wait_until(lambda: "connection refused" in str(logs), PATIENCE_S, "b is down")
    assert [line["event"] for line in logs] == ["a peer cannot be reached"]


async def test_ask_members_explains_tls_errors(tmp_path: Path, authority: Authority) -> None:
    async with parties(a=contexts(authority, "a")) as running:
        address = running["a"].transport._config.listen
        _, client = contexts(authority, "new")
        assert await ask_members(address, "c", PATIENCE_S, client) == ()
        _, foreign = contexts(Authority(tmp_path, "foreign"), "eve", trusts=authority)
        with pytest.raises(OSError, match="it may not accept this member's certificate"):
            await ask_members(address, "c", PATIENCE_S, foreign)
        _, trusting = contexts(authority, "eve", trusts=Authority(tmp_path, "other"))
        with pytest.raises(OSError, match="its certificate is not accepted"):
            await ask_members(address, "c", PATIENCE_S, trusting)
        with pytest.raises(OSError, match="gave no answer"):
            await ask_members(address, "c", PATIENCE_S)


def test_tls_alerts_are_described(tmp_path: Path, authority: Authority) -> None:
    server, _ = contexts(authority, "a")
    _, foreign = contexts(Authority(tmp_path, "foreign"), "eve", trusts=authority)
    _, expired = contexts(authority, "old", expired=True)
    nameless = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    nameless.load_verify_locations(authority.file)
    for client, words in (
        (foreign, "it does not trust the authority that signed this member's certificate"),
        (expired, "it reports that this member's certificate has expired"),
        (nameless, "it requires a certificate, and this member has none"),
    ):
        assert tls_error_reason(answer_of(server, client)) == words
    assert tls_error_reason(ConnectionRefusedError(111, "Connection refused")) == ""


def answer_of(server: ssl.SSLContext, client: ssl.SSLContext) -> ssl.SSLError:
    """Perform a TLS handshake in memory, and return the client's error."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    serving = server.wrap_bio(to_server, to_client, server_side=True)
    dialling = client.wrap_bio(to_client, to_server, server_hostname="127.0.0.1")
    for _ in range(10):
        with contextlib.suppress(ssl.SSLWantReadError):
            dialling.do_handshake()
        with contextlib.suppress(ssl.SSLError):
            serving.do_handshake()
        try:
            dialling.read(1)
        except ssl.SSLWantReadError:
            continue
        except ssl.SSLError as error:
            return error
    raise AssertionError("the client was not refused")
