"""The proxies of a ``ReplicaGroup`` during a rolling restart with ``auto_switch``."""

import asyncio
import threading

from consensus.calls.member.link import NodeLink
from consensus.errors import SwitchUnderWay
from tests.consensus.group.program.rollout.groups import release, roll, started
from tests.consensus.group.program.switch.groups import WAIT_S, redeploy, shop_of
from tests.waiting import wait_until_sync


def test_a_call_outlasts_the_refusal_of_a_member_that_learns_late_of_the_switch(
    replica_group, monkeypatch
):
    group = started(replica_group)
    first, second, last = group.names
    roll(group, release(2), first)
    shop = shop_of(group)
    shop.sell()  # the first member pauses here, so only the reports tell it about the switch
    group.replicas[last].transfer_leadership(last)
    exchange = group.replicas[first]._started().runner.node.group.rollout._exchange
    ask_leader, check_serves = exchange._ask_leader, NodeLink.check_serves
    is_late, has_refused = threading.Event(), threading.Event()

    async def ask_late():
        is_late.set()
        await asyncio.to_thread(has_refused.wait, WAIT_S)
        return await ask_leader()

    def note_refusal(link, **arguments):
        try:
            check_serves(link, **arguments)
        except SwitchUnderWay:
            has_refused.set()
            raise

    monkeypatch.setattr(exchange, "_ask_leader", ask_late)
    monkeypatch.setattr(NodeLink, "check_serves", note_refusal)
    assert is_late.wait(WAIT_S)
    redeploy(group, release(2), second)
    wait_until_sync(lambda: group.replicas[last].report().next_label, WAIT_S)
    shop.sell()
    assert has_refused.is_set()
