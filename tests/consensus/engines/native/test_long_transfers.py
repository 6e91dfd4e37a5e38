"""Long transfers count as heartbeats."""

from __future__ import annotations

from typing import cast

from consensus.engines.native.long_transfers import LONG_BYTES, LongTransfers
from consensus.transport.tcp import TcpTransport
from consensus.types import NodeId
from tests.consensus.engines.native.member import Member, leader, noop


class Bytes:
    """A transport that reports set numbers of bytes."""

    def __init__(self) -> None:
        self.out: dict[NodeId, int] = {}
        self.unfinished = 0

    def unacknowledged_bytes(self, peer: NodeId) -> int:
        return self.out.get(peer, 0)

    def unfinished_bytes(self, peer: NodeId) -> int:
        return self.unfinished if peer == "a" else 0


def watched(member: Member) -> tuple[Bytes, LongTransfers]:
    moving = Bytes()
    return moving, LongTransfers(member.driver, cast(TcpTransport, moving))


def test_incomplete_message_resets_the_election_timeout() -> None:
    member = Member("b")
    member.append((0, 0), noop(1, 1), term=1, commit=1)
    moving, transfers = watched(member)
    core = member.driver.core

    def elapsed_after(unfinished: int) -> int:
        core.election_elapsed = 5
        moving.unfinished = unfinished
        transfers.tick()
        return core.election_elapsed

    assert elapsed_after(LONG_BYTES) == 5, "everyday traffic"
    assert elapsed_after(2 * LONG_BYTES) == 0
    assert elapsed_after(2 * LONG_BYTES) == 5, "nothing more has come"
    assert elapsed_after(0) == 5


def test_member_that_receives_a_long_message_is_active() -> None:
    member = leader()
    moving, transfers = watched(member)
    progress = member.driver.core.progress

    def active_after(out: int) -> bool:
        progress["a"].recent_active = False
        moving.out = {"a": out}
        transfers.tick()
        return progress["a"].recent_active

    assert not active_after(8 * LONG_BYTES)
    assert active_after(7 * LONG_BYTES)
    assert not active_after(7 * LONG_BYTES), "it takes nothing"
    assert active_after(0)
    assert not active_after(LONG_BYTES)
    assert not active_after(0), "its machine takes so much for it"
