"""Only a learner, or only a voter that has failed its check, has the latest commands."""

import asyncio
import contextlib
import dataclasses

import pytest

from consensus import ConsensusError, NotLeader, command
from consensus.deployment.rollout import rules as rollout_rules
from consensus.deployment.switch import rules
from consensus.testing.group import _Member
from tests.consensus.deployment.rollout.groups import (
    release,
    roll,
    started,
    wait_for_label,
    wait_for_preparation,
)
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
    assert_recovered,
    in_node,
    progress_of,
    redeploy,
    shop_of,
)
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

SELL = b'{"args":{},"method":"sell"}'


def with_learner(replica_group):
    """Return the voter a and the learner l, which have sold once."""
    group = started(replica_group, size=1)
    members = group.replicas["a"].add_member("l", group._network.address("l"), learner=True)
    group._members["l"] = _Member([], (), options={"members": members, "join": True})
    group.names += ("l",)
    group.start("l", machines=[release(1)])
    return group


def test_a_learner_that_keeps_calling_does_not_stall_the_only_voter(replica_group):
    group = with_learner(replica_group)
    acknowledged = []

    async def sell(node):
        while node.group.gate.is_settled and node.group.parts.state.is_running:
            with contextlib.suppress(ConsensusError):
                acknowledged.append(await node.propose(SELL, 1))

    callers = in_node(group, "l", lambda node: asyncio.gather(*(sell(node) for _ in range(8))))
    wait_until_sync(lambda: len(acknowledged) > 20, WAIT_S)
    roll(group, release(2), "a", "l")
    wait_until_sync(callers.done, WAIT_S)
    prices = shop_of(group, "a").prices()
    assert len(prices) > len(acknowledged)
    assert_recovered(group, [1] * len(prices) + [2])


def test_a_prepared_leader_rejects_the_commands_of_a_learner(replica_group, monkeypatch):
    group = with_learner(replica_group)
    with monkeypatch.context() as patch:
        patch.setattr(rollout_rules, "due_label", lambda _: None)
        redeploy(group, release(2), "a")
        assert shop_of(group, "l").prices() == [1]
        with pytest.raises(NotLeader):
            group.replicas["l"]._run(lambda node: node.propose(SELL, WAIT_S, leader_timeout_s=0.5))
    wait_for_label(group, "a", "v2")
    roll(group, release(2), "l")
    assert_recovered(group, [1, 2])


@pytest.mark.drill("label-differs")
def test_the_old_program_is_needed_on_a_voter_and_not_on_the_learner(replica_group):
    group = with_learner(replica_group)
    shop_of(group, "l").sell()
    redeploy(group, release(2), "a", crash=True)
    redeploy(group, release(2), "l")
    for name in "al":
        advice(group, "only a learner has applied.*Start a with the program 'v1'", name)
    assert group.replicas["a"].report().needed_label == "v1"
    roll(group, release(1), "a")
    roll(group, release(2), "a")
    assert_recovered(group, [1, 1, 2])


def refunding(number, kind):
    """Return a release that stores the amounts of refunds with this type."""

    @dataclasses.dataclass
    class Refund:
        amount: kind

    class Shop(release(number)):
        def __init__(self):
            super().__init__()
            self.refunds = []

        @command
        def refund(self, refund: Refund | None = None):
            self.refunds.append(refund or Refund(kind(5)))

    return Shop


@pytest.mark.drill("rollout-failed")
@pytest.mark.parametrize("after_begin", [False, True])
def test_a_voter_that_has_failed_its_check_is_no_source(replica_group, monkeypatch, after_begin):
    old, new = refunding(1, int), refunding(2, str)
    group = started(replica_group, old)
    roll(group, new, "a")
    group.stop("b")
    group.proxy(old, member="c").refund()
    with monkeypatch.context() as patch:
        if after_begin:
            patch.setattr(rules, "takes_handover", lambda *_: False)
            redeploy(group, new, "b")
            wait_until_sync(lambda: progress_of(group, "c").is_saved, WAIT_S)
        redeploy(group, new, "c")
    if not after_begin:
        redeploy(group, new, "b")
        advice(group, "c has the latest commands.*Start c with the program 'v1'", "b")
    advice(group, "'v2' was not deployed.*--force.*or with the program 'v1'$", "c")
    redeploy(group, old, "c")
    for name in "ab":
        wait_for_preparation(group, name, "failed")
    wait_for_label(group, "c", "v1")
    roll(group, old, "a", "b")
    assert_recovered(group, [1, 1])
