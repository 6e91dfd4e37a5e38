"""Wall clocks that jump by a day or a year do not affect the engine."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.consensus.engines.native.groups import group
from tests.waiting import wait_until

DAY_S = 86_400
YEAR_S = 365 * DAY_S
JUMPS_S = (DAY_S, -DAY_S, YEAR_S, -YEAR_S, 0)


class WallClock:
    """Shifts the wall clock of this process."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.shift_s = 0
        real = time.time_ns
        monkeypatch.setattr(time, "time_ns", lambda: real() + self.shift_s * 10**9)
        monkeypatch.setattr(time, "time", lambda: real() / 10**9 + self.shift_s)


@pytest.mark.slow
async def test_group_with_jumping_wall_clocks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Proposals and reads work, the leader stays, and a restarted member gets a snapshot."""
    clock = WallClock(monkeypatch)
    async with group(tmp_path, election_timeout_ms=2000, snapshot_entries=5) as running:
        leader = await running.led()
        term = running.nodes[leader].status().engine.term
        for shift_s in JUMPS_S:
            away = await running.follower()
            clock.shift_s = shift_s
            await running.stop(away)
            await running.propose(20)
            for node in running.nodes.values():
                assert await node.read_index(timeout_s=10) >= running.proposed
            await running.start(away)
            await running.caught_up()
            await running.nodes[away].propose(b"forwarded", timeout_s=10)
            running.proposed += 1
        statuses = [node.status().engine for node in running.nodes.values()]
        assert {(status.leader, status.term) for status in statuses} == {(leader, term)}


async def test_request_ids_with_a_clock_in_the_far_future(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The start time is part of request ids, which have 64 bits."""
    clock = WallClock(monkeypatch)
    clock.shift_s = 1_000 * YEAR_S
    async with group(tmp_path) as running:
        follower = await running.follower()
        await running.nodes[follower].propose(b"forwarded", timeout_s=20)
        clock.shift_s = 0
        await running.stop(follower)
        await running.start(follower)
        await running.led()
        await wait_until(lambda: running.nodes[follower].status().applied_index > 0)
        await running.nodes[follower].propose(b"forwarded again", timeout_s=20)
