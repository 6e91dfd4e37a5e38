"""The failover benchmark reports pauses of writes, and not the duration of requests."""

from types import SimpleNamespace

from benchmarks.kvstore import failover
from benchmarks.kvstore.probers import Prober


async def test_writes_that_succeed_during_a_transfer_are_no_pause(monkeypatch):
    class LateResponse(Prober):
        write = leader = close = None

        async def transfer(self, leader):
            self.acknowledged += [(second, second + 1) for second in range(11)]

    monkeypatch.setattr(failover, "time", SimpleNamespace(monotonic=iter([0, 10]).__next__))
    assert await failover.transfer(None, LateResponse([]), 0) == 1
