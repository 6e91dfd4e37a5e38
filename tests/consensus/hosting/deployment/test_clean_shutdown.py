"""The check of a data directory recognizes a clean shutdown under load."""

import asyncio

import pytest

from consensus import MethodMachine, check_release, command
from tests.waiting import wait_until


def counter(label):
    class Counter(MethodMachine, label=label, auto_switch=True):
        def __init__(self):
            self.value = 0

        @command
        def add(self) -> None:
            self.value += 1

    return Counter


@pytest.mark.slow
def test_a_command_that_arrives_just_before_the_engine_stops(replica_group, monkeypatch):
    group = replica_group(old := counter("v1"))
    leader = group.leader()
    follower = min({*group.names} - {leader})
    calls = group.proxy(old, member=leader)
    calls.add()
    group.settle()
    engine = group.replicas[follower]._started().runner.node.engine
    stop, arrived = engine.stop, []

    async def stop_after_a_command():
        index = engine.status().log_index
        await asyncio.get_running_loop().run_in_executor(None, calls.add)
        await wait_until(lambda: engine.status().log_index > index, 60)
        arrived.append(index)
        await stop()

    monkeypatch.setattr(engine, "stop", stop_after_a_command)
    group.replicas.pop(follower).stop()  # group.stop would disconnect it first
    assert arrived
    assert check_release([counter("v2")()], group.directory / follower) == []
