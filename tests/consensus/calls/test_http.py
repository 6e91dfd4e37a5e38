"""The answers of the HTTP API, and its refusal of web pages."""

import asyncio
import copy
import json
import math
import socket

import httpx
import pytest

from consensus import InvalidCommand, MethodMachine, ReadFailed, Replica, SyncClient, query
from consensus.client import wire
from consensus.client.frames import UPGRADE_REQUEST
from consensus.hosting.ports import routing
from consensus.launcher.ports import free_addresses
from consensus.runtime.net.addresses import split_address
from consensus.services.deduplication import headers as call_headers
from consensus.testing.machines import RecordingMachine
from tests.consensus.calls.ledger import Ledger

BOOK = {"method": "book", "args": {"account": "a"}}


@pytest.fixture
def http(member):
    with httpx.Client(
        base_url=f"http://{member.address}", trust_env=False, timeout=60, verify=False
    ) as client:
        yield client


def test_pages_of_other_sites_are_refused(start_members):
    (metrics,) = free_addresses(1)
    (member,) = start_members(metrics_address=metrics)
    rebound = {"Origin": "http://news.example:8001", "Host": "news.example:8001"}
    pages = [
        {"Origin": "https://news.example"},
        {"Origin": "null"},
        {"Origin": "http://["},
        {"Origin": "http://127.0.0.1:1", "Sec-Fetch-Site": "same-site"},
        {"Origin": "https://news.example", "Connection": "Upgrade", "Upgrade": "websocket"},
        {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"},
        rebound,
        {**rebound, "Sec-Fetch-Site": "same-origin"},
    ]
    with httpx.Client(
        base_url=f"http://{member.address}", trust_env=False, timeout=60, verify=False
    ) as http:
        for headers in pages:
            responses = (
                http.post("/propose", json=BOOK, headers=headers),
                http.post("/backup", json={}, headers=headers),
                http.get(f"http://{metrics}/metrics", headers=headers),
            )
            assert [each.status_code for each in responses] == [403] * 3, headers
    with socket.create_connection(split_address(member.address), timeout=60) as connection:
        connection.sendall(UPGRADE_REQUEST + b"Host: a\r\nOrigin: https://news.example\r\n\r\n")
        assert connection.recv(1000).startswith(b"HTTP/1.1 403")
    assert member.ledger.book("a") == 1


def test_programs_proxies_and_pages_of_the_same_origin_are_served(member, http):
    for headers in (
        {"Host": "any.example"},
        {"Origin": f"http://{member.address}"},
        {"Origin": "https://shop.example", "Sec-Fetch-Site": "same-origin"},
    ):
        assert http.post("/propose", json=BOOK, headers=headers).status_code == 200, headers
    link = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "navigate"}
    assert http.get("/status", headers=link).status_code == 200


def test_infinite_numbers_are_json_and_reach_python_clients(member, http, monkeypatch):
    for value, expected in ("1e999", "Infinity"), ("[NaN]", ["NaN"]):
        body = f'{{"method": "echo", "args": {{"value": {value}}}}}'
        answer = json.loads(http.post("/propose", content=body).text, parse_constant=pytest.fail)
        assert answer["result"] == expected
    monkeypatch.setattr("consensus.client.connection.UPGRADE_REQUEST", b"GET / HTTP/1.1\r\n")
    monkeypatch.setattr("consensus.client.wire.decode_result", lambda result: result)  # as 0.1.0
    with SyncClient(member.address) as client:
        assert client.propose(Ledger.encode("echo", value=math.inf), 60).result == math.inf


def test_invalid_calls_get_400(http):
    huge, deep = "1" * 5000, "[" * 5000 + "]" * 5000
    for body in "[]", *(f'{{"method":"echo","args":{{"value":{each}}}}}' for each in (huge, deep)):
        assert http.post("/propose", content=body).status_code == 400
    for call in {"method": "sum"}, {"method": "balance"}, {"method": "Other.balance"}, BOOK:
        response = http.post("/query", json=call)
        assert (response.status_code, response.json()["error"]) == (400, "InvalidCommand"), call


def test_a_client_raises_an_error_with_a_public_name(member):
    with SyncClient(member.address) as client, pytest.raises(InvalidCommand) as raised:
        client.propose(b"{}", 60)
    assert raised.typename == "InvalidCommand"


def test_the_header_is_an_idempotency_key(http):
    def book(header, **fields):
        headers = {"Idempotency-Key": header}
        return http.post("/propose", json=BOOK | fields, headers=headers).json()

    first, quoted, both = book("k"), book('"k"'), book("other", idempotency_key="k")
    assert [each["result"] for each in (first, quoted, both, book("other"))] == [1, 1, 1, 2]
    assert "warnings" not in first and "Idempotency-Key" in both["warnings"][0]


@pytest.mark.parametrize("header", ["", '""'])
def test_an_empty_key_in_the_header_is_refused(http, header):
    assert http.post("/propose", json=BOOK, headers={"Idempotency-Key": header}).status_code == 400
    assert http.post("/propose", json=BOOK).json()["result"] == 1


def test_keys_in_latin_1_stay_different(http):
    keys = [key.encode("latin-1") for key in ("caf\xe9", "caf\xe8", "caf\xc3\xa9", "caf\xe9")]
    answers = [http.post("/propose", json=BOOK, headers={b"Idempotency-Key": key}) for key in keys]
    assert [each.json()["result"] for each in answers] == [1, 2, 3, 1]


def test_a_misspelled_field_is_reported(http):
    answer = http.post("/propose", json=BOOK | {"idempotencyKey": "k"}).json()
    assert answer["result"] == 1
    assert answer["warnings"] == [
        "the field 'idempotencyKey' was ignored; did you mean 'idempotency_key'?"
    ]
    assert "warnings" not in http.post("/snapshot", json={"timeout_s": 60}).json()


def test_the_passes_over_a_large_call_run_outside_the_event_loop(member, http, monkeypatch):
    steps = []

    def record(owner, name):
        function = getattr(owner, name)

        def run(data):
            try:
                asyncio.get_running_loop()
            except RuntimeError:
                steps.append(name)
            return function(data)

        monkeypatch.setattr(owner, name, run)

    record(routing, "_parse_object")
    record(wire, "decode_command")
    record(call_headers, "split")  # the check before the log begins with it
    call = {"method": "book", "args": {"account": "a" * routing.LARGE_BYTES}}
    assert http.post("/propose", json=call).json()["result"] == 1
    assert steps[:2] == ["_parse_object", "decode_command"]
    assert "split" in steps


class Textless(Exception):
    def __str__(self):
        raise RuntimeError


class TextlessReadFailed(Textless, ReadFailed):
    pass


class Faulty(MethodMachine):
    errors = (
        KeyError("a"),
        KeyError(10**5000),
        Textless(),
        asyncio.CancelledError(),
        GeneratorExit(),
        TextlessReadFailed(),
    )

    @query
    def fail(self, number: int) -> None:
        raise copy.copy(self.errors[number])


class PlainFaulty(RecordingMachine):
    def query(self, request):
        raise copy.copy(Faulty.errors[json.loads(request)["args"]["number"]])


@pytest.mark.parametrize("machine", [Faulty, PlainFaulty])
def test_every_exception_of_a_query_is_answered(tmp_path, machine):
    peer, address = free_addresses(2)
    replica = Replica("a", {"a": peer}, tmp_path, client_address=address)
    replica.replicate(machine())
    with (
        replica,
        httpx.Client(
            base_url=f"http://{address}", trust_env=False, timeout=60, verify=False
        ) as http,
        SyncClient(address) as client,
    ):

        def fail(number):
            return http.post("/query", json={"method": "fail", "args": {"number": number}})

        replica.wait_ready()
        assert fail(0).json() == {
            "outcome": "bad_request",
            "message": "KeyError: 'a'",
            "failed": {"error": "KeyError", "message": "'a'"},
        }
        for number, error in enumerate(Faulty.errors[: 5 if machine is Faulty else 4]):
            response, name = fail(number), type(error).__name__
            assert response.status_code == 400
            assert name in str(response.json()["failed"])
            with pytest.raises(wire.BadRequest, match=name):
                client.query(Faulty.encode("fail", number=number), timeout_s=20)
        assert fail(5).json()["outcome"] == "read_failed"
