"""Proposes the commands that a machine needs when time passes, such as the expiry of a lock."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from consensus.errors import ConsensusError
from consensus.machines.adapter import adapter_of
from consensus.node.node import Node
from consensus.types import Role

INTERVAL_S: Final = 0.25


async def propose_due_commands(node: Node, interval_s: float = INTERVAL_S) -> None:
    """Propose the machine's due commands while ``node`` leads, until it halts."""
    while not node.is_halted():
        await asyncio.sleep(interval_s)
        for command in adapter_of(node.machine).due_commands(node.clock_ms()):
            with contextlib.suppress(ConsensusError):  # it is still due in the next round
                if node.status().engine.role is Role.LEADER:
                    await node.propose(command, leader_timeout_s=0)
