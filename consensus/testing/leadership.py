"""Keeps the leader of a group in one process, however slow its threads and its disk are.

The members share the interpreter and the host with the test. On a busy host a thread or a sync can
stall for longer than the short election timeout of tests, and Raft takes that for a failure. In one
process, a member can see whether the other end still runs, and then counts that as a heartbeat.
Nothing is renewed for a member that is stopped, halted or separated, so these faults are noticed as
fast as before. Raft's safety does not depend on timeouts: reads still need real answers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from consensus.engines.native import NativeEngine
from consensus.hosting.replica import Replica
from consensus.raft.core import Core
from consensus.testing.network import LocalNetwork

INTERVAL_S: Final = 0.02
"""One tick. A late event loop makes up too few ticks for a timeout before the next renewal."""


def keep_leader(replica: Replica, running: Mapping[str, Replica], network: LocalNetwork) -> None:
    """Renew the timeouts of a member in its event loop, until that loop ends."""

    def is_reachable(name: str) -> bool:
        return (name in network.separated) == (replica.name in network.separated)

    def renew() -> None:
        asyncio.get_running_loop().call_later(INTERVAL_S, renew)
        if (core := _core_of(replica)) is None:
            return
        core.persist_elapsed = 0  # a leader with a slow sync would hand over
        for name in filter(is_reachable, core.peers if core.is_leader else [core.leader or ""]):
            if (other := _core_of(running.get(name))) is None:
                continue
            if _leads(core, other):
                core.bytes_sent(name)
            elif _leads(other, core):
                core.bytes_received(name)

    replica._started().read(lambda runner: renew())


def _leads(leader: Core, follower: Core) -> bool:
    """Reads single attributes only, because one of the two belongs to another thread."""
    is_followed = follower.leader == leader.node_id and follower.term == leader.term
    return is_followed and leader.is_leader and follower.node_id in leader.progress


def _core_of(replica: Replica | None) -> Core | None:
    engine = replica and replica._started().runner.node.engine
    if not isinstance(engine, NativeEngine) or (member := engine._member) is None:
        return None
    return None if member.driver.closed else member.driver.core
