"""The five examples of replicated machines, on every engine."""

from __future__ import annotations

import asyncio

import pytest

from examples.machines import service_discovery
from statemachines import ServiceRegistry
from tests.examples.running import output_of, run_example
from tests.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture(params=["local", "pysyncobj", "native"])
def engine(request: pytest.FixtureRequest) -> str:
    """How the three members replicate."""
    return f"--engine={request.param}"


def test_configuration(engine: str) -> None:
    output = output_of("machines.configuration", engine)
    assert "alice: done" in output
    assert "bob: refused, someone else changed it" in output
    for member in ("n2", "n3"):
        end = "{'stop': True, 'title': 'by alice'}"
        assert f"program on {member}: version 5: {end}" in output


def test_service_discovery(engine: str) -> None:
    output = output_of("machines.service_discovery", engine)
    before, _, after = output.partition("web-1 crashes\n")
    assert "client: web-1 at 10.0.1.10:80, web-2 at 10.0.1.11:80\n" in before
    assert "client: web-2 at 10.0.1.11:80\n" in after
    assert output.endswith("client: nobody is there\n")


async def test_an_instance_registers_again_after_it_has_expired(replica_group) -> None:
    group = replica_group(ServiceRegistry, size=1)
    registry = group.proxy(ServiceRegistry)
    instance = asyncio.create_task(service_discovery.instance(registry, "web-1", "host:80"))
    for _ in range(2):
        await wait_until(lambda: bool(registry.discover("web")["instances"]), 60)
        group.advance(60)
    assert instance.cancel()
    await asyncio.wait([instance])


def test_leader_election(engine: str) -> None:
    output = output_of("machines.leader_election", engine)
    assert "leads in term 1\n" in output
    assert "leads in term 2\n" in output
    assert "term 2: written\n" in output
    assert "term 1: refused, an older term\n" in output
    assert "gets the error: term 1 does not hold election 'billing'" in output


def test_scheduling(engine: str) -> None:
    output = output_of("machines.scheduling", engine)
    assert "lost worker: claims fetch, resize and sends no heartbeats" in output
    assert "lost worker: resumes and gets the error: attempt 1 of task 'fetch'" in output
    assert output.endswith(
        "fetch: done, attempt 2: 0\n"
        "resize: done, attempt 2: 1\n"
        "upload: done, attempt 1: 4\n"
        "index: done, attempt 1: 9\n"
    )


def test_distributed_lock(engine: str) -> None:
    output = output_of("machines.distributed_lock", engine)
    assert "the number is 9 after 9 turns\n" in output
    assert "paused: wakes up and writes: refused by the store\n" in output
    assert output.endswith("the number is 10\n")


def test_unknown_engine() -> None:
    done = run_example("machines.scheduling", "--engine=paxos")
    assert done.returncode == 2
    assert "invalid choice: 'paxos'" in done.stderr
