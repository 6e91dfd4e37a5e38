"""The outcomes of calls to a program's own HTTP API."""

import asyncio
from random import Random

import pytest

from chaos.api import (
    Call,
    Kind,
    Outcome,
    Process,
    ProgramWorkload,
    WorkloadOptions,
    check_history,
    read_history,
)
from chaos.history.recorder import Recorder
from chaos.workloads.base import Setting, WorkloadFailed


class Buyers(ProgramWorkload):
    refusals = (429,)

    def draw(self, process):
        return Call("buy")

    async def send(self, client, call):
        response = await client.post("/orders", follow_redirects=True)
        return response.status_code


@pytest.fixture
def recorder(tmp_path):
    with Recorder(tmp_path / "history.jsonl", {}) as recorder:
        yield recorder


async def buy(recorder, status, calls=1):
    """Call a server that answers one request with ``status``, and then stops."""

    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        server.close()
        writer.write(b"HTTP/1.0 %d Status\r\nLocation: /orders/1\r\n\r\n" % status)
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        addresses = {"n1": f"127.0.0.1:{server.sockets[0].getsockname()[1]}"}
        workload = Buyers(Setting(addresses, addresses, recorder, Random(1), WorkloadOptions(), {}))
        process = Process(workload, 0, Random(1), "n1", 30.0)
        try:
            for _ in range(calls):
                await workload.step(process)
        finally:
            await process.close()


async def test_status_500_without_a_fault_ends_the_run(recorder):
    with pytest.raises(WorkloadFailed, match="POST /orders was answered with status 500"):
        await buy(recorder, 500)


async def test_status_500_after_a_fault_is_an_unknown_outcome(recorder):
    recorder.fault("proc.kill", "start", ["n2"])
    await buy(recorder, 500)
    assert recorder.outcomes[Outcome.UNKNOWN] == 1


async def test_status_503_is_an_unknown_outcome(recorder):
    await buy(recorder, 503)
    assert recorder.outcomes[Outcome.UNKNOWN] == 1


async def test_a_refused_connection_after_a_redirect_is_an_unknown_outcome(recorder):
    await buy(recorder, 303)
    assert recorder.outcomes[Outcome.UNKNOWN] == 1


async def test_a_call_whose_first_connection_is_refused_was_not_applied(recorder):
    await buy(recorder, 200, calls=2)
    assert recorder.outcomes == {Outcome.OK: 1, Outcome.FAIL: 1, Outcome.UNKNOWN: 0}


async def test_a_declared_status_is_a_refusal_and_a_closed_port_is_none(recorder):
    await buy(recorder, 429, calls=2)
    assert (recorder.methods["buy"].refused, recorder.methods["buy"].failed) == (1, 1)


async def test_a_method_that_is_always_refused_is_untested(tmp_path):
    header = {"workload": f"{__name__}:Buyers", "model": "examples.faults.test_visits:Model"}
    with Recorder(tmp_path / "refused.jsonl", header) as recorder:
        await buy(recorder, 429)
    assert Kind.UNTESTED_METHOD in check_history(read_history(tmp_path / "refused.jsonl")).counts
