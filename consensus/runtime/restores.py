"""Keeps fencing tokens and event positions from repeating after a restore or a forced new cluster.

Both discard the end of the log, and with it every record of the numbers that were issued there. The
new group cannot know how far the old one had counted. A jump by a fixed amount would not do either,
because a backup can be restored twice, and both groups would then jump to the same number. The only
thing that the new group knows to be ahead of all earlier groups is the time. So it continues at a
number that is proportional to the time of its restore, and counts on from there as usual.

This is safe as long as no group counts faster than that proportion, on average since its own
restore, and as long as the wall clocks at a restore are not behind those at the previous one. The
group's own date would not do, because it never goes back by itself: two restores of a backup from
the future would get the same time. It serves only if the wall clocks are evidently wrong.

An event's position is derived from the index of its command, and each index takes 10,000 positions.
Positions therefore need a larger proportion than tokens, and exceed 2**53 in a restored group. The
positions that a restore has jumped over are a *gap*. A subscriber that presents one of them has
seen events which the group has lost. A group ID in the subscriber's cursor would show that too, but
subscribers store plain integers and compare them, so the order of the groups must be in the number.

A forced new cluster keeps its survivor's whole log. If that member followed or was a deposed
leader, the old group has committed other commands at the last indexes, and has issued the same
positions for their events. The survivor cannot know that, and only its saved state is certain to be
committed. So the gap begins after that state, and the events of the later commands *move* behind
the gap. They keep their IDs, because a consumer has usually received these very events.

The constants are part of the log's meaning.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

POSITIONS_PER_INDEX: Final = 10_000
TOKENS_PER_MS: Final = 1000
INDEXES_PER_MS: Final = 100
CLOCK_MS_MAX: Final = 9 * 10**12
"""The year 2255. Whatever a clock says, tokens stay below 2**53, and positions below 2**63."""


class Restore(NamedTuple):
    """A restore or a forced new cluster.

    Args:
        last_index: the last index whose events have kept their positions.
        clock_ms: the time from which the numbers continue.
        moved_index: the events after ``last_index`` and up to this index have moved.
    """

    last_index: int
    clock_ms: int
    moved_index: int = 0

    def scaled_time(self, per_ms: int) -> int:
        return min(self.clock_ms, CLOCK_MS_MAX) * per_ms


def token_after(last: int, restores: Sequence[Restore]) -> int:
    """Return a token above ``last``, and above all tokens that the restores have discarded."""
    return max([last + 1, *(each.scaled_time(TOKENS_PER_MS) for each in restores)])


def first_position(index: int, restores: Sequence[Restore]) -> int:
    """Return the position of the first event of the command at ``index``."""
    skipped = 0
    for each in restores:
        if index > each.last_index:
            skipped = max(skipped, each.scaled_time(INDEXES_PER_MS) - each.last_index)
    return (index + skipped) * POSITIONS_PER_INDEX


def position_after(index: int, restores: Sequence[Restore]) -> int:
    """Return a position between the events of the command at ``index`` and the later ones."""
    return first_position(index, restores) + POSITIONS_PER_INDEX - 1


def is_in_gap(position: int, restores: Sequence[Restore]) -> bool:
    """Return whether only a group that a restore has replaced can have issued a position."""
    return any(
        position_after(last, restores) < position < first_position(last + 1, restores)
        for last, *_ in restores
    )


def moved_by(restores: Sequence[Restore]) -> int:
    """Return how far the last of the restores has moved the events after its ``last_index``."""
    index = restores[-1].last_index + 1
    return first_position(index, restores) - first_position(index, restores[:-1])


def original_position(position: int, restores: Sequence[Restore]) -> int:
    """Return the position that an event had when it was emitted."""
    while restores:
        last, _, moved = restores[-1]
        if position_after(last, restores) < position <= position_after(moved, restores):
            position -= moved_by(restores)
        restores = restores[:-1]
    return position
