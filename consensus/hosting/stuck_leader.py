"""Transfers the leadership away from a member whose query does not end.

Such a member applies no commands. As the leader it would run no further timers, and could send its
state to no other member, although it continues to replicate.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consensus.group.node import Node
from consensus.hosting.leader import transfer_to_current_voter
from consensus.machines.memory_queries import UNREADY_S, LongQuery

CHECK_S: Final = 1.0
RETRY_S: Final = 10.0
"""The time between two transfers. The next leader may have the same query."""
AWAITED_S_MAX: Final = 60.0
"""A query whose caller still waits, such as that of a watch, counts as stuck after this time."""


async def leave_leadership_when_stuck(node: Node) -> None:
    """Watch the queries of a node until the task is cancelled."""
    while True:
        await asyncio.sleep(CHECK_S)
        query = node.queries.long_query()
        if query and _is_stuck(query) and node.engine.status().leader == node.engine.node_id:
            await transfer_to_current_voter(node, f"the query {query.name} has not ended")
            await asyncio.sleep(RETRY_S)


def _is_stuck(query: LongQuery) -> bool:
    return query.seconds > (UNREADY_S if query.is_abandoned else AWAITED_S_MAX)
