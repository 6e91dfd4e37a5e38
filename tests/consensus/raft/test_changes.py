"""Steps of membership changes, compared with a simple model, and refused changes."""

from __future__ import annotations

from itertools import combinations, pairwise

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from consensus.errors import (
    AddressTaken,
    ChangeRefused,
    ChangeUnderWay,
    GroupUnhealthy,
    LearnerNotReady,
    MemberExists,
    MemberWasRemoved,
    NotEnoughStarted,
    NotLearner,
    ProposalDropped,
    TooManyLearners,
    UnknownMember,
)
from consensus.raft.configuration import Configuration, InvalidConfiguration, Peer
from consensus.types import (
    AddMember,
    MemberChange,
    PromoteMember,
    RemoveMember,
    UpdateMember,
)
from tests.consensus.raft.elections import elected

NODES = "abcdefg"


class Twin:
    """A simple model of the members."""

    def __init__(self, voters: str, learners: str) -> None:
        self.votes = dict.fromkeys(voters, True) | dict.fromkeys(learners, False)
        self.addresses: dict[str, str] = {}
        self.gone: set[str] = set()

    def take(self, step: MemberChange) -> type[ChangeRefused] | None:
        """Apply the step, or return the expected error."""
        node = step.node_id
        if isinstance(step, AddMember):
            if node in self.gone:
                return MemberWasRemoved
            if node in self.votes:
                return MemberExists
            if step.address in self.addresses.values():
                return AddressTaken
            if step.learner and list(self.votes.values()).count(False) == 2:
                return TooManyLearners
            self.votes[node], self.addresses[node] = not step.learner, step.address
            return None
        if node not in self.votes:
            return MemberWasRemoved if node in self.gone else UnknownMember
        if isinstance(step, RemoveMember):
            del self.votes[node]
            self.gone.add(node)
            self.addresses.pop(node, None)
        elif isinstance(step, PromoteMember):
            if self.votes[node]:
                return NotLearner
            self.votes[node] = True
        else:
            if any(a == step.address and n != node for n, a in self.addresses.items()):
                return AddressTaken
            self.addresses[node] = step.address
        return None


@st.composite
def steps(draw: st.DrawFn) -> MemberChange:
    node = draw(st.sampled_from(NODES))
    address = f"{draw(st.sampled_from(NODES))}:1"
    step: MemberChange = draw(
        st.sampled_from(
            (
                AddMember(node, address, learner=False),
                AddMember(node, address, learner=True),
                RemoveMember(node),
                PromoteMember(node),
                UpdateMember(node, address),
            )
        )
    )
    return step


def quorums(configuration: Configuration) -> list[set[str]]:
    def least(nodes: tuple[str, ...]) -> list[set[str]]:
        return [set(c) for c in combinations(nodes, len(nodes) // 2 + 1)] if nodes else [set()]

    return [
        one | other
        for one in least(configuration.voters)
        for other in least(configuration.voters_outgoing)
    ]


@example([RemoveMember("b"), RemoveMember("c"), AddMember("d", "d:1")])
@example([AddMember("b", "x:1")])
@example([RemoveMember("b"), AddMember("b", "x:1")])
@example([AddMember("d", "d:1", learner=True), PromoteMember("d"), RemoveMember("a")])
@given(st.lists(steps(), min_size=1, max_size=5))
def test_steps_have_the_same_result_as_in_a_simple_model(changes: list[MemberChange]) -> None:
    """Steps apply in order, all or none, and majorities of successive configurations overlap."""
    group = elected(outsiders="defg")
    core = group["a"]
    before = core.configuration
    twin = Twin("abc", "")
    refusal = next(filter(None, map(twin.take, changes)), None)
    if refusal is None and not any(twin.votes.values()):
        refusal = NotEnoughStarted
    promoted = [c.node_id for c in changes if isinstance(c, PromoteMember)]
    if refusal is None and promoted:
        refusal = LearnerNotReady  # the new ones have nothing of the log yet
    if refusal is not None:
        with pytest.raises(refusal) as caught:
            core.change_members(changes)
        assert type(caught.value) is refusal
        assert core.configuration is before
        return
    core.change_members(changes)
    way = [before, core.configuration]
    if way[-1].joint:
        way.append(way[-1].leave_joint())
    for old, new in pairwise(way):
        assert all(one & other for one in quorums(old) for other in quorums(new))
    final = way[-1]
    assert set(final.voters) == {node for node, votes in twin.votes.items() if votes}
    assert set(final.learners) == {node for node, votes in twin.votes.items() if not votes}
    assert {peer.id: peer.address for peer in final.peers} == twin.addresses
    assert set(final.removed) == set("abc") - set(twin.votes)
    assert Configuration.decode(final.encode()) == final


def test_addresses_of_removed_voters_remain_during_a_joint_change() -> None:
    peers = [Peer(node, f"{node}:1") for node in "abc"]
    joint = Configuration.of("abc", peers=peers).change("ad", peers=[Peer("a", "a:1")])
    assert [peer.id for peer in joint.peers] == ["a", "b", "c"]
    assert joint.removed == ()
    assert [peer.id for peer in joint.leave_joint().peers] == ["a"]
    assert joint.leave_joint().removed == ("b", "c")


def test_a_learner_needs_most_of_the_log_for_its_promotion() -> None:
    group = elected("abc", "l", strict=True)
    group.cut = {"l"}
    for number in range(40):
        group.propose("a", f"{number}")
        group.stabilize()
    with pytest.raises(LearnerNotReady, match="90 %"):
        group["a"].change_members([PromoteMember("l")])
    group.cut = set()
    for _ in range(3):
        group.beat("a")
    group["a"].change_members([PromoteMember("l")])
    group.beat("a")
    assert group["l"].configuration.voters == ("a", "b", "c", "l")


def test_unsafe_changes_are_refused() -> None:
    group = elected("abc", strict=True)
    with pytest.raises(NotEnoughStarted):
        group["a"].change_members([AddMember(node, f"{node}:1") for node in "def"])
    group.cut = {"c"}
    for _ in range(40):
        group.beat("a")
    with pytest.raises(GroupUnhealthy, match="c"):
        group["a"].change_members([AddMember("d", "d:1")])
    with pytest.raises(GroupUnhealthy, match="b"):
        group["a"].change_members([RemoveMember("b")])
    group["a"].change_members([RemoveMember("c")])
    group.stabilize("a", "b")
    assert group["b"].configuration == Configuration.of("ab", removed="c")


def test_a_leader_that_is_leaving_accepts_no_proposals() -> None:
    group = elected("abc")
    group.propose("a", "before")
    group["a"].change_members([RemoveMember("a")])
    with pytest.raises(ProposalDropped, match="leaving"):
        group["a"].propose([b"late"])
    with pytest.raises(ProposalDropped):
        group["a"].change_members([RemoveMember("b")])
    group.stabilize()
    leader = next(name for name in "bc" if group[name].is_leader)
    group.beat(leader)
    assert group.members["b"].commands == group.members["c"].commands == ["before"]
    assert group["b"].configuration == Configuration.of("bc", removed="a")


def test_a_change_is_refused_while_another_is_uncommitted() -> None:
    group = elected("abc")
    group["a"].change_members([UpdateMember("b", "b:2")])
    with pytest.raises(ChangeUnderWay):
        group["a"].change_members([UpdateMember("c", "c:2")])
    group.stabilize()
    group["a"].change_members([UpdateMember("c", "c:2")])


def test_a_configuration_of_a_newer_version_is_refused() -> None:
    data = Configuration.of("abc").encode().replace(b'"version":1', b'"version":9')
    with pytest.raises(InvalidConfiguration, match="format version 9"):
        Configuration.decode(data)
    with pytest.raises(InvalidConfiguration, match="not a configuration"):
        Configuration.decode(b"{")
