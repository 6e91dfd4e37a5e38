"""Calls that a switch has held back come before the timers that have become due meanwhile."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from consensus import MethodMachine, command, context, proxy, query
from tests.waiting import wait_until_sync


def program(label):
    class Leases(MethodMachine, label=label):
        def __init__(self):
            self.expired = []

        @command
        def heartbeat(self, worker: str) -> None:
            context.schedule(self.expire, worker, after=10, key=worker)

        @command
        def expire(self, worker: str) -> None:
            self.expired.append(worker)

        @query
        def read(self) -> list[str]:
            return self.expired

    return Leases


@pytest.mark.slow
@pytest.mark.parametrize("end", ["finish", "abort"])
def test_only_the_lease_without_a_heartbeat_expires(replica_group, end):
    group = replica_group(program("v1"), ports=True, timeout_s=60)
    leases = proxy(group.client(), program("v1"), timeout_s=60)
    leases.heartbeat("alive")
    leases.heartbeat("dead")
    group.client().begin_switch("v2")
    with ThreadPoolExecutor() as pool:
        heartbeat = pool.submit(leases.heartbeat, "alive")
        group.clock.advance(15)
        if end == "abort":
            group.client().abort_switch()
        else:
            group.stop()
            group.start(machines=(program("v2"),))
        heartbeat.result()
    wait_until_sync(leases.read, 60)
    assert leases.read() == ["dead"]
