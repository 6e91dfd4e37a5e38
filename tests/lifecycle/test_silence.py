"""A link that falls silent in one direction holds its data back, and stays open."""

from __future__ import annotations

import pytest

from consensus import OutcomeUnknown, with_options
from consensus.testing import ReplicaGroup
from consensus.types import Consistency
from statemachines import Counter
from tests.waiting import wait_until_sync


@pytest.mark.slow
def test_a_member_that_hears_nothing_is_still_heard() -> None:
    with ReplicaGroup(Counter, election_timeout_ms=60_000, heartbeat_interval_ms=100) as group:
        leader = group.leader()
        deaf = min(set(group.names) - {leader})
        counter = group.proxy(Counter, member=deaf)
        counter.add(1)
        group._network.silence({(name, deaf) for name in group.names})
        with pytest.raises(OutcomeUnknown):
            with_options(counter, timeout_s=1).add(1)
        wait_until_sync(lambda: group.proxy(Counter, member=leader).read() == 2, 60)
        assert with_options(counter, consistency=Consistency.SERIALIZABLE).read() == 1
        group._network.silence(())
        assert counter.read() == 2
