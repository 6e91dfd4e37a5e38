"""Lets a node propose the expiries of ready-made machines. Every host does that."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Final

from consensus.errors import ConsensusError
from consensus.group.node import Node
from consensus.types import Role

INTERVAL_S: Final = 0.25


async def propose_due_commands(node: Node, interval_s: float = INTERVAL_S) -> None:
    """Let ``node`` also propose the expiries of its machines while it leads, until it halts.

    ``interval_s`` is the time between two checks on a bare node whose machine is a plain one.
    """
    node.timers.propose_expiry = partial(node.propose, leader_timeout_s=0)
    node.group.machine.due_changed.set()
    try:
        while not (node.timers.has_task or node.is_halted()):
            await asyncio.sleep(interval_s)
            with contextlib.suppress(ConsensusError):  # it is still due in the next round
                if node.status().engine.role is Role.LEADER:
                    await node.timers.propose_due()
        await node.wait_halted()
    finally:
        node.timers.propose_expiry = None
