"""The generic client repeats only what certainly was not applied; the blocking node and client."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from consensus import (
    Client,
    ConfigError,
    Consistency,
    Engine,
    NotLeader,
    OutcomeUnknown,
    ProposalDropped,
    QueueFull,
    ReadFailed,
    StateMachine,
)
from consensus.client.wire import BadRequest, decode_result, encode_result
from consensus.engines.local import LocalEngine
from consensus.engines.pysyncobj import PySyncObjEngine
from consensus.hosting.ports.port import ClientPort
from consensus.hosting.runner import EngineProvider, Runner
from consensus.testing import RecordingMachine
from tests.consensus.served import Notes
from tests.interop import free_ports
from tests.waiting import wait_until

Answer = dict[str, Any] | Callable[[asyncio.StreamWriter], None]


class Scripted:
    """An HTTP server that gives the answers it was told to, one after the other."""

    def __init__(self, *answers: Answer) -> None:
        self.answers = list(answers)
        self.requests: list[dict[str, Any]] = []
        self.address = ""

    async def handle(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        if head.startswith(b"GET /calls"):  # as an HTTP proxy
            writer.write(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")
            writer.close()
            return
        length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
        self.requests.append(json.loads(await reader.readexactly(length)))
        answer = self.answers.pop(0)
        if callable(answer):
            answer(writer)
        else:
            data = json.dumps(answer).encode()
            head = "HTTP/1.1 200 OK\r\nconnection: close\r\n"
            writer.write(f"{head}content-length: {len(data)}\r\n\r\n".encode() + data)
        writer.close()


@asynccontextmanager
async def scripted(*answers: Answer) -> AsyncIterator[Scripted]:
    script = Scripted(*answers)
    server = await asyncio.start_server(script.handle, "127.0.0.1", 0)
    async with server:
        script.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield script


APPLIED = {"outcome": "applied", "term": 2, "index": 7, "result": {"base64": "aGk="}}


def hang_up(writer: asyncio.StreamWriter) -> None:
    writer.transport.abort()


async def test_certain_refusals_are_tried_again_elsewhere() -> None:
    async with (
        scripted({"outcome": "not_leader", "leader": None}, {"outcome": "dropped"}) as one,
        scripted({"outcome": "queue_full"}, APPLIED) as two,
        Client([one.address, two.address]) as client,
    ):
        applied = await client.propose(b"x")
        assert (applied.term, applied.index, applied.result) == (2, 7, b"hi")
        assert len(one.requests) == len(two.requests) == 2


async def test_a_member_that_cannot_be_reached_was_sent_nothing() -> None:
    (port,) = free_ports(1)
    async with scripted(APPLIED) as two, Client([f"127.0.0.1:{port}", two.address]) as client:
        assert (await client.propose(b"x")).index == 7
        assert len(two.requests) == 1


@pytest.mark.parametrize(
    "answer", [{"outcome": "unknown", "message": "?"}, hang_up, {"outcome": "from the future"}, {}]
)
async def test_an_unknown_outcome_is_never_sent_again(answer: Answer) -> None:
    async with scripted(answer, APPLIED) as one, Client([one.address]) as client:
        with pytest.raises(OutcomeUnknown):
            await client.propose(b"x")
        assert len(one.requests) == 1


async def test_reads_are_tried_again_whatever_happened() -> None:
    answers = [hang_up, {"outcome": "read_failed"}, {"outcome": "answered", "result": [1]}]
    async with scripted(*answers) as one, Client([one.address]) as client:
        assert await client.query(b"x") == [1]
        assert len(one.requests) == 3


async def test_timeout_error_reports_the_known_outcome() -> None:
    (port,) = free_ports(1)
    async with Client([f"127.0.0.1:{port}"]) as client:
        with pytest.raises(ProposalDropped, match="cannot be reached"):
            await client.propose(b"x", timeout_s=0.2)
        with pytest.raises(ReadFailed, match="cannot be reached"):
            await client.query(b"x", timeout_s=0.2)
    refusals = [{"outcome": "queue_full", "message": "full"}] * 50
    async with scripted(APPLIED, *refusals) as one, Client([one.address]) as client:
        await client.propose(b"connects")
        with pytest.raises(QueueFull, match="full"):
            await client.propose(b"x", timeout_s=0.2)


@pytest.mark.parametrize("endpoint", ["", "127.0.0.1", "ftp://127.0.0.1:1", "http://:5"])
def test_wrong_endpoints_are_named(endpoint: str) -> None:
    with pytest.raises(ConfigError, match=r"not host:port|at least one"):
        Client([endpoint] if endpoint else [])


@asynccontextmanager
async def serving(machine: StateMachine, engine: Engine) -> AsyncIterator[str]:
    address = f"127.0.0.1:{free_ports(1)[0]}"
    runner = Runner(machine, EngineProvider(engine))
    runner.ports.append(ClientPort(runner, [address]))
    try:
        await runner.start()
        yield address
    finally:
        await runner.stop()


async def test_round_trip_of_bytes_and_json() -> None:
    machine = RecordingMachine()
    async with serving(machine, LocalEngine()) as address, Client([address]) as client:
        command = bytes(range(256)) * 4096
        assert (await client.propose(command)).result == 1
        assert machine.commands == [command]
    for result in (None, 5, "text", [1, {"a": 2}], b"\x00\xff", {"base64": "x", "more": 1}):
        assert decode_result(json.loads(json.dumps(encode_result(result)))) == result
    assert encode_result(10**5000)["text"].startswith("int: "), "it was applied, and is too long"


@pytest.mark.slow
async def test_a_serializable_query_needs_no_quorum(tmp_path: Path) -> None:
    ports = free_ports(3)
    members = {name: f"127.0.0.1:{port}" for name, port in zip("abc", ports, strict=True)}
    engine = PySyncObjEngine("a", members, tmp_path / "a")
    async with serving(Notes(), engine) as address, Client([address]) as client:
        request = Notes.encode("all")
        b, c = (PySyncObjEngine(name, members, tmp_path / name) for name in "bc")
        async with serving(Notes(), b), serving(Notes(), c):  # a new member has no state to read
            await client.query(request, timeout_s=60)
        await wait_until(lambda: not engine.status().leader, 60)
        assert await client.query(request, Consistency.SERIALIZABLE) == []
        with pytest.raises(ReadFailed):
            await client.query(request, timeout_s=0.3)
        with pytest.raises(NotLeader):
            await client.propose(Notes.encode("add", text="x"), timeout_s=0.3)


@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("/propose", b"{", "not JSON"),
        pytest.param("/propose", b"[" * 1_000_000, "not JSON", id="deep"),
        ("/propose", b"[]", "must be a JSON object"),
        ("/propose", b'{"command": "%"}', "not base64"),
        ("/propose", b'{"method": 5}', "must have 'command'"),
        ("/propose", b'{"method": "add", "timeout_s": -1}', "'timeout_s' must be"),
        ("/query", b'{"method": "all", "consistency": "maybe"}', "linearizable, serializable"),
        ("/elsewhere", b"{}", "available: POST /propose"),
    ],
)
@pytest.mark.timeout(30)
@pytest.mark.slow_variants
async def test_bad_requests_get_a_reason(path: str, body: bytes, said: str) -> None:
    import httpx

    async with serving(Notes(), LocalEngine()) as address, httpx.AsyncClient() as http:
        response = await http.post(f"http://{address}{path}", content=body)
        assert response.status_code in (400, 404)
        assert response.json()["outcome"] == "bad_request"
        assert said in response.json()["message"]


async def test_invalid_query_does_not_stop_the_server() -> None:
    class Strict(RecordingMachine):
        def query(self, request: Any) -> Any:
            raise ValueError("what?")

    async with serving(Strict(), LocalEngine()) as address, Client([address]) as client:
        with pytest.raises(BadRequest, match="what"):
            await client.query(b"hm")
        assert (await client.propose(b"goes on")).result == 1
