"""A follower may hear from its leader before its own connection to the leader is open."""

import asyncio
from contextlib import AsyncExitStack

import pytest

from consensus import Node, NotLeader
from consensus.engines.native import NativeEngine
from consensus.engines.native.policy import MemberPolicy
from statemachines import Counter
from tests.interop import free_ports
from tests.waiting import wait_until


@pytest.mark.slow
async def test_a_proposal_waits_for_the_connection_to_the_leader(tmp_path, monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)  # c cannot connect yet
    *addresses, closed = (f"127.0.0.1:{port}" for port in free_ports(4))
    members = dict(zip("abc", addresses, strict=True))
    async with AsyncExitStack() as stack:
        for name in members:
            dial = dict.fromkeys(addresses, closed) if name == "c" else None
            engine = NativeEngine(name, members, tmp_path / name, dial=dial)
            node = await stack.enter_async_context(Node(Counter(), engine))
        await wait_until(lambda: engine.status().leader is not None, 60)
        command = Counter.encode("add", amount=5)
        with pytest.raises(NotLeader):
            await node.propose(command, leader_timeout_s=0)
        waiting = asyncio.create_task(node.propose(command, 60))
        for name in "ab":
            engine._member.transport.add_peer(name, members[name])
        assert (await waiting).result == 5
