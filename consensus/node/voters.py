"""Finds the voters that can take over from the leader."""

from __future__ import annotations

import asyncio
import time
from typing import Final

from consensus.engine import Engine

POLL_S: Final = 0.02
CATCH_UP_S: Final = 0.2
"""Seconds in which a healthy voter receives the committed entries."""


def voters_of(engine: Engine) -> set[str]:
    """Return the members that are not learners."""
    return {member.id for member in engine.status().members if not member.learner}


async def current_voters(engine: Engine, *, without: str) -> list[str]:
    """Return the connected voters that have all committed entries; all if that is unknown.

    The voters with the highest priority come first.
    """
    voters = voters_of(engine) - {without}
    indexes = engine.match_indexes()
    if indexes is None:
        return sorted(voters)
    committed = indexes.get(engine.node_id, 0)
    ends_s = time.monotonic() + engine.scaled_timeout_s(CATCH_UP_S)
    while True:
        indexes = engine.match_indexes() or {}
        connected = {name: index for name, index in indexes.items() if name in voters}
        current = [name for name, index in connected.items() if index >= committed]
        if len(current) == len(connected) or time.monotonic() >= ends_s:
            return current
        await asyncio.sleep(POLL_S)
