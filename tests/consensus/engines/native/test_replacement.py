"""A leader replaces a member that has long been silent, with a majority, by one that it reaches."""

import time

import pytest

from consensus.engines.native.membership.replacement import (
    JOINING,
    SILENT_TIMEOUTS,
    Replacement,
    replacing_steps,
)
from consensus.errors import AddressTaken, ChangeRefused, GroupUnhealthy
from consensus.raft.changes import expect_rebuild
from consensus.types import AddMember, RemoveMember, UpdateMember
from tests.consensus.raft.group import Group


def test_a_replacement_needs_silence_and_a_majority():
    def pass_timeouts(count):
        for _ in range(count * leader.config.election_timeout_ticks):
            group.tick("a")
            group.stabilize()

    group = Group("abc")
    group.elect("a")
    leader = group["a"]
    leader.change_members([UpdateMember(name, f"{name}:1") for name in "abc"])
    pass_timeouts(2 * SILENT_TIMEOUTS)
    group.cut = {"c"}
    pass_timeouts(SILENT_TIMEOUTS - 1)
    for name in "abc":
        with pytest.raises(AddressTaken, match="only after a silence"):
            replacing_steps(leader, AddMember("d", f"{name}:1"), is_reached=True)
    pass_timeouts(1)
    with pytest.raises(AddressTaken):
        replacing_steps(leader, AddMember("d", "c:1"), is_reached=False)
    removal, addition = replacing_steps(leader, AddMember("d", "c:1"), is_reached=True)
    assert (removal.node_id, addition.learner) == ("c", True)
    expect_rebuild(leader, "b")
    with pytest.raises(GroupUnhealthy):
        replacing_steps(leader, AddMember("d", "c:1"), is_reached=True)


@pytest.mark.parametrize("has_replaced", [False, True])
def test_an_unfinished_join_is_replaced_without_the_daily_replacement(has_replaced):
    def steps(address, is_reached=True):
        addition = AddMember("d", address, True)
        return replacing_steps(leader, addition, is_reached=is_reached, replaces_lost=False)

    record = Replacement("lost", False, int(time.time()) - 100, joining=True)
    mark = record.encode() if has_replaced else JOINING
    group = Group("abc")
    group.elect("a")
    leader = group["a"]
    assert steps("j:1") == [AddMember("d", "j:1", True, JOINING)]
    with pytest.raises(ChangeRefused, match="does not reach this member at j:1"):
        steps("j:1", is_reached=False)
    group.cut = {"j"}
    leader.change_members([AddMember("j", "j:1", True, mark)])
    with pytest.raises(AddressTaken, match="only after a silence"):
        steps("j:1")
    for _ in range(SILENT_TIMEOUTS * leader.config.election_timeout_ticks):
        group.tick("a")
        group.stabilize()
    assert steps("j:1") == [RemoveMember("j"), AddMember("d", "j:1", True, mark)]
    leader.change_members([UpdateMember("j", "j:1", b"")])
    assert steps("j:1") == [AddMember("d", "j:1", True)], "a deliberate learner stays"
