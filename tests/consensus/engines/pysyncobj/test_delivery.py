"""Delivery of committed frames to the host."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import accumulate

import pytest

from consensus.engines.pysyncobj.delivery import DELIVER_BATCH_MAX, Delivery
from consensus.engines.pysyncobj.frames import Frame, FrameKey
from consensus.types import Committed, Position
from tests.consensus.engines.native.member import ListHost, proposal


class SlicedHost(ListHost):
    """Records the number of commands in each batch."""

    def __init__(self) -> None:
        super().__init__()
        self.slices: list[int] = []

    def committed(self, batch: Sequence[Committed]) -> None:
        self.slices.append(sum(len(item.commands) for item in batch))
        super().committed(batch)


def frame(first: int, count: int) -> Frame:
    """Return a frame with commands numbered from ``first`` on."""
    numbers = range(first, first + count)
    return Frame(FrameKey(1, 1, first), 0, tuple(proposal(number) for number in numbers))


@pytest.mark.parametrize("sizes", [[1], [1] * 600, [20_000], [255, 2, 300, 1, 0, 512]])
async def test_frames_of_any_size_are_delivered_whole_in_batches(sizes: list[int]) -> None:
    host = SlicedHost()
    delivery = Delivery(host, Position(), None)
    first = 1
    for size in sizes:
        delivery.add_frame(frame(first, size), 1)
        first += size
    barrier = asyncio.get_running_loop().create_future()
    delivery.add_barrier(barrier)
    assert delivery.waiting == sum(sizes) + 1
    delivery.freeze()
    assert delivery.waiting == 0
    assert host.commands == [f"c{number}" for number in range(1, sum(sizes) + 1)]
    assert all(size <= DELIVER_BATCH_MAX or size in sizes for size in host.slices)
    assert set(accumulate(host.slices)) <= set(accumulate(sizes))
    assert barrier.result() == delivery.index == sum(sizes)


@pytest.mark.parametrize("has", range(1, 9))
def test_commands_that_the_machine_has_are_skipped(has: int) -> None:
    names = [f"c{number}" for number in range(1, 9)]
    host = ListHost((Position(has, 1), names[:has]))
    delivery = Delivery(host, Position(), Position(has, 1))
    for first, count in ((1, 3), (4, 1), (5, 4)):
        delivery.add_frame(frame(first, count), 1)
    assert not delivery.skipping
    assert delivery.waiting == 8 - has
    delivery.freeze()
    assert host.commands == names
    assert not host.halted


def test_a_machine_of_another_term_halts() -> None:
    host = ListHost((Position(2, 1), ["c1", "c2"]))
    delivery = Delivery(host, Position(), Position(2, 1))
    delivery.add_frame(frame(1, 3), 2)
    assert "the group committed index 2 in term 2" in host.halted
