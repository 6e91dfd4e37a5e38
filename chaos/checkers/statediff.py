"""Finds the members whose states differ from those of the others."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from chaos.history.format import MemberState


def differing_members(states: Sequence[MemberState]) -> list[str]:
    """Return the members whose hash differs from that of a majority; none without a majority."""
    for digest, count in Counter(state.hash for state in states).most_common(1):
        if 2 * count > len(states):
            return [state.member for state in states if state.hash != digest]
    return []
