"""A new service needs only its class and a place in the list of its attachment."""

import asyncio
import tracemalloc
import zlib

import pytest

from consensus.errors import ReadFailed, Unsupported
from consensus.machines.signatures.encoding import encode_call, prefix_of
from consensus.member.attachment import Attachment
from consensus.problems import Code, Problem
from consensus.services import service
from consensus.services.service import LeaderRequest, Service
from consensus.services.snapshots import LinesSnapshot, read_lines
from consensus.statemachine import read_chunks, run_steps
from statemachines import Counter
from tests.waiting import wait_until


class Indexes(list):
    def snapshot(self):
        lines = [[index] for index in self]
        return LinesSnapshot(lambda: lines)

    def load_steps(self, chunks):
        return read_lines(chunks, self.append)


class Marks(Service):
    """Remembers the indexes of its commands."""

    section = commands = "$marks"
    request = LeaderRequest(b"marks ")
    new_state = Indexes

    def __init__(self, group):
        self.group, self.state, self.task = group, Indexes(), None

    def start(self):
        self.group.tasks.run_once("marks", self._work)

    async def _work(self):
        self.task = asyncio.current_task()
        await asyncio.Event().wait()

    def apply(self, entry):
        self.state.append(entry.index)
        return len(self.state)

    async def answer(self, request):
        return request in self.state

    def problems(self):
        return [Problem(Code.OTHER, f"{index} is marked") for index in self.state]

    async def mark(self):
        command = prefix_of(self.commands) + encode_call("mark", {}, checked=True)
        loop = asyncio.get_running_loop()
        return (await self.group.parts.proposals.propose_all([command], 30, loop))[0].result


@pytest.fixture(autouse=True)
def with_marks(monkeypatch):
    services = Attachment.services
    monkeypatch.setattr(Attachment, "services", lambda self: [*services(self), Marks(self._group)])


async def test_a_service_has_commands_problems_and_requests(start):
    a, b = await start("a", Counter()), await start("b", Counter())
    assert await b.group.services[-1].mark() == 1
    await a.read_index()
    assert list(a.status().problems) == ["1 is marked"]
    assert [await Marks.request.ask(b.engine, index, 30) for index in (1, 2)] == [True, False]
    with pytest.raises(Unsupported):
        await LeaderRequest(b"unknown ").ask(b.engine, 1, 30)


async def test_a_compressed_request_is_expanded_only_up_to_a_limit(start, monkeypatch):
    monkeypatch.setattr(service, "EXPANDED_BYTES_MAX", 100_000)
    _, b = await start("a", Counter()), await start("b", Counter())
    assert await Marks.request.ask(b.engine, 1, 30) is False
    request = b"marks " + zlib.compress(b" " * 20_000_000 + b"1")
    tracemalloc.start()
    try:
        with pytest.raises(ReadFailed, match="more than 100000 bytes"):
            await b.engine.ask_leader(request, 30)
        assert tracemalloc.get_traced_memory()[1] < 10_000_000
    finally:
        tracemalloc.stop()
    compressed = LeaderRequest(b"marks ", is_compressed=True)
    assert await compressed.ask(b.engine, "long" * 100_000, 30) is False


async def test_the_state_of_a_service_is_restored_and_discarded(start):
    node = await start("a", Counter())
    marks, machine = node.group.services[-1], node.group.machine
    assert b"$marks" not in b"".join(read_chunks(machine.snapshot()))
    await marks.mark()
    chunks = read_chunks(machine.snapshot())
    machine.discard()
    assert marks.state == []
    run_steps(machine.restore_steps(chunks, node._applier.applied))
    assert marks.state == [1]


async def test_the_task_of_a_service_ends_with_a_halt(start):
    node = await start("a", Counter())
    marks = node.group.services[-1]
    await wait_until(lambda: marks.task is not None)
    node.halt("on purpose")
    await wait_until(marks.task.cancelled)
