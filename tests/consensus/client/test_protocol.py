"""The client protocol with large, refused and malformed requests."""

import asyncio
import json
import socket
import struct

import pytest

from consensus import (
    Client,
    CommandTooLarge,
    ConfigError,
    ProposalDropped,
    Stopped,
    SyncClient,
    proxy,
)
from consensus.client.frames import UPGRADE_REQUEST, UPGRADE_RESPONSE, encode_frame
from consensus.client.wire import UnsupportedResult
from consensus.machines.signatures.encoding import Call
from consensus.runtime.net.addresses import split_address
from tests.consensus.calls.ledger import Booking, Ledger
from tests.waiting import wait_until_sync


async def test_one_refused_command_does_not_affect_its_batch(start_members):
    (member,) = start_members(command_bytes_max=700_000)
    async with Client(member.address) as client:
        echo = proxy(client, Ledger, timeout_s=60).echo.aio
        values = ["a" * 600_000, "b" * 700_000, "c" * 600_000, "d"]
        results = await asyncio.gather(*map(echo, values), return_exceptions=True)
    assert isinstance(results.pop(1), CommandTooLarge)
    assert results == [values[0], *values[2:]]


def test_a_raw_result_is_a_value_or_an_error(member):
    with SyncClient(member.address) as client:

        def echo(value):
            return client.propose(b"Ledger " + Ledger.encode("echo", value=value), 60).result

        assert echo([[1, b"ab"]]) == [[1, b"ab"]]
        with pytest.raises(UnsupportedResult, match="Booking"):
            echo(Booking("a", 1))


@pytest.mark.parametrize(
    "frame",
    [
        struct.pack("<II", 2**31, 0),
        struct.pack("<II", 2, 2**31),
        struct.pack("<II", 1, 0) + b"\xff",
        struct.pack("<II", 17, 0) + b'[1,"describe",0]x',
        encode_frame([]),
        encode_frame([[], "query", 1]),
        encode_frame([1, "query", float("nan")]),
    ],
)
def test_a_malformed_frame_ends_only_its_connection(member, frame, caplog):
    with socket.create_connection(split_address(member.address), timeout=30) as connection:
        connection.sendall(UPGRADE_REQUEST + b"\r\n")
        assert connection.recv(1000) == UPGRADE_RESPONSE
        connection.sendall(frame)
        assert connection.recv(1000) == b""
    assert member.ledger.book("a") == 1 and "Traceback" not in caplog.text


@pytest.mark.parametrize(
    ("asked", "expected"), [([], ({"$encoded": "1"}, b"")), ([True], (None, b"1"))]
)
def test_a_result_is_sent_as_bytes_only_to_a_client_that_asks(member, asked, expected):
    member.ledger.book("a")
    query = b"Ledger " + Call("balance", {"account": "a"}, encode_result=True).encode(None)
    with socket.create_connection(split_address(member.address), timeout=30) as connection:
        connection.sendall(UPGRADE_REQUEST + b"\r\n")
        assert connection.recv(1000) == UPGRADE_RESPONSE
        connection.sendall(encode_frame([1, "query", 20, "linearizable", 20, *asked], query))
        with connection.makefile("rb") as response:
            text, data = map(response.read, struct.unpack("<II", response.read(8)))
    assert (json.loads(text)[2], data) == expected


def test_calls_work_where_the_upgrade_does_not_arrive(member, monkeypatch):
    monkeypatch.setattr("consensus.client.connection.UPGRADE_REQUEST", b"GET /calls HTTP/1.1\r\n")
    with SyncClient(member.address) as client:
        ledger = proxy(client, Ledger, "Ledger", timeout_s=100)
        assert (ledger.book("a"), ledger.balance("a")) == (1, 1)


@pytest.mark.slow
def test_only_clients_with_the_secret_are_served(start_members):
    secret = "the secret of this test group"
    (member,) = start_members(secret=secret)
    address = member.address.replace("127.0.0.1", "localhost")

    def names_the_secret():  # not before the member has derived the keys of other encodings
        with pytest.raises(ProposalDropped) as raised:
            proxy(client, Ledger, timeout_s=0.2).book("a")
        return "secret" in str(raised.value)

    for wrong in (None, secret + "?"):
        with SyncClient(address, secret=wrong) as client:
            wait_until_sync(names_the_secret, 60)
    with SyncClient(address, secret=secret) as client:
        assert proxy(client, Ledger, timeout_s=60).book("a") == 1
        assert [each["name"] for each in client.status(60).values()] == ["a"]
    with SyncClient(f"http://{address}", secret=secret) as client:  # as in --listen-client-urls
        assert proxy(client, Ledger, timeout_s=60).book("a") == 2
    with pytest.raises(ConfigError, match="either"):
        Client(address, secret=secret, cacert="ca.pem")


async def test_wrong_and_closed_clients_are_named(member):
    with pytest.raises(ConfigError, match="host:port"):
        Client([("127.0.0.1", 8001)])
    with SyncClient(member.address) as blocking:
        assert [each["name"] for each in (await blocking.status.aio(60)).values()] == ["a"]
    async with Client(member.address) as client:
        await client.status(60)
    with pytest.raises(Stopped):
        await client.status()
