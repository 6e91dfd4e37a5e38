"""MembershipContract: tests of ``Engine.change_membership``."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import pytest

from consensus import errors
from consensus.member.node import Node
from consensus.testing.engines import (
    WAIT_S,
    EngineContract,
    RunningNodes,
    Story,
    cluster_test,
    eventually,
    machine_of,
    propose,
    propose_numbers,
    running,
)
from consensus.types import AddMember, MemberChange, PromoteMember, RemoveMember, Role, UpdateMember


async def change_once(node: Node, *changes: MemberChange) -> None:
    """Change the members once."""
    await node.change_membership(changes, timeout_s=WAIT_S)


async def change(node: Node, *changes: MemberChange) -> None:
    """Change the members; repeated while the leader considers one unreachable (a busy machine)."""
    await accepted(lambda: change_once(node, *changes), errors.GroupUnhealthy)


async def accepted(
    attempt: Callable[[], Awaitable[None]], refusal: type[errors.ChangeRefused]
) -> None:
    """Repeat a change until it is not refused with this error any more."""

    async def tried() -> bool:
        try:
            await attempt()
        except refusal:
            return False
        return True

    await eventually(tried, f"a change without {refusal.__name__}")


def members_of(node: Node) -> dict[str, bool]:
    """Return the members that a node knows, and whether each is a learner."""
    return {member.id: member.learner for member in node.status().engine.members}


with_members = cluster_test(lambda suite, directory, story: suite.run(directory, story))


class MembershipContract(EngineContract):
    """The contract tests for an engine that supports membership changes.

    Your ``EngineGroup`` must also define ``joining``.
    """

    def run(self, directory: Path, story: Story) -> None:
        """Run a test with a cluster of three running members."""

        async def main() -> None:
            async with running(self.make_group(directory), directory) as cluster:
                (node, *_) = await cluster.start_all()
                assert node.engine.capabilities.membership_change
                await story(cluster)

        asyncio.run(main())

    @with_members
    async def test_a_group_grows_and_shrinks(self, cluster: RunningNodes) -> None:
        """New members get all commands; changes can be requested from any member."""
        group = cluster.group
        await propose(cluster.follower(), b"before")
        for name, asked in (("dan", cluster.follower()), ("eve", await cluster.agree())):
            await cluster.start(name)
            await change(
                asked, AddMember(name, group.address(name), context=b"of " + name[:1].encode())
            )
            assert members_of(asked)[name] is False
            await wait_caught_up(cluster, name)
        index = await propose(cluster.nodes["eve"], b"five")
        await cluster.caught_up(index)
        expected = dict.fromkeys((*group.names, "dan", "eve"), False)
        await eventually(
            lambda: all(members_of(node) == expected for node in cluster.nodes.values()),
            "five members known to all",
        )
        status = cluster.nodes["dan"].status().engine
        (dan,) = (member for member in status.members if member.id == "dan")
        assert (dan.address, dan.context) == (group.address("dan"), b"of d")
        for name in group.names[:2]:
            asked = next(node for each, node in cluster.nodes.items() if each != name)
            await change(asked, RemoveMember(name))
            await stop_removed(cluster, name)
        assert len(members_of(await cluster.agree())) == 3
        index = await propose(cluster.nodes["dan"], b"three")
        await cluster.caught_up(index)
        for node in cluster.nodes.values():
            assert machine_of(node).commands == [b"before", b"five", b"three"]

    @with_members
    async def test_a_learner_is_promoted(self, cluster: RunningNodes) -> None:
        """A learner is promoted once it has caught up, and can lead from then on."""
        asked = cluster.follower()
        await change(asked, AddMember("dan", cluster.group.address("dan"), learner=True))
        await propose_numbers(asked, *range(10))
        with pytest.raises(errors.LearnerNotReady, match="dan"):
            await change(asked, PromoteMember("dan"))
        with pytest.raises(errors.TooManyLearners):
            await change(asked, AddMember("eve", cluster.group.address("eve"), learner=True))
        learner = await cluster.start("dan")
        await cluster.caught_up(10)
        assert members_of(learner)["dan"] is True
        with pytest.raises(errors.BadTransferTarget, match="dan"):
            await transfer_leadership(cluster, "dan")
        await accepted(lambda: change(learner, PromoteMember("dan")), errors.LearnerNotReady)
        assert members_of(learner)["dan"] is False
        with pytest.raises(errors.NotLearner, match="dan"):
            await change(asked, PromoteMember("dan"))
        await transfer_leadership(cluster, "dan")

    @with_members
    async def test_a_removed_leader_leaves_and_the_others_go_on(
        self, cluster: RunningNodes
    ) -> None:
        """A removed leader halts, stays removed after a restart, and cannot be added again."""
        leader = await cluster.agree()
        name = leader.engine.node_id
        index = await propose(leader, b"before")
        await cluster.caught_up(index)
        asked = cluster.follower()
        await change(asked, RemoveMember(name))
        async with asyncio.timeout(WAIT_S):
            assert name in await leader.wait_halted()
        assert leader.status().removed
        with pytest.raises(errors.Removed):
            await leader.propose(b"late")
        await cluster.stop(name)
        assert await propose(await cluster.agree(), b"after") == index + 1
        assert set(members_of(asked)) == set(cluster.group.names) - {name}
        with pytest.raises(errors.Removed, match="removed"):
            again = await cluster.start(name)  # an engine that has stored the removal raises here
            await asyncio.wait_for(again.wait_halted(), WAIT_S)
            await again.propose(b"after the restart")
        with pytest.raises(errors.MemberWasRemoved, match=name):
            await change(asked, AddMember(name, cluster.group.address(name)))
        with pytest.raises(errors.MemberWasRemoved, match=name):
            await change(asked, RemoveMember(name))

    @with_members
    async def test_what_makes_no_sense_is_refused_by_name(self, cluster: RunningNodes) -> None:
        """Each invalid change raises its own error on any member, and changes nothing."""
        first, second, third = cluster.group.names
        address = cluster.group.address
        cases: Sequence[tuple[type[errors.ChangeRefused], MemberChange]] = (
            (errors.MemberExists, AddMember(first, address("dan"))),
            (errors.AddressTaken, AddMember("dan", address(second))),
            (errors.AddressTaken, UpdateMember(first, address(third))),
            (errors.UnknownMember, RemoveMember("nobody")),
            (errors.UnknownMember, PromoteMember("nobody")),
            (errors.UnknownMember, UpdateMember("nobody", address("dan"))),
            (errors.NotLearner, PromoteMember(first)),
            (errors.ChangeRefused, AddMember("dan", "no address")),
            (errors.ChangeRefused, AddMember("", address("dan"))),
        )
        leader = await cluster.agree()
        before = members_of(leader)
        for node in (leader, cluster.follower()):
            for refusal, refused in cases:
                with pytest.raises(refusal):
                    await change(node, refused)
            with pytest.raises(errors.ChangeRefused):
                await change(node)
            with pytest.raises(errors.MemberExists):  # the valid part is not applied either
                await change(node, RemoveMember(first), AddMember(second, address("dan")))
            assert members_of(node) == before

    @with_members
    async def test_a_group_does_not_come_to_depend_on_who_is_not_there(
        self, cluster: RunningNodes
    ) -> None:
        """A change is rejected if the quorum would then depend on members that are not running."""
        address = cluster.group.address
        leader = await cluster.agree()
        newcomers = [AddMember(name, address(name)) for name in ("dan", "eve", "fay")]
        with pytest.raises(errors.NotEnoughStarted):
            await change(leader, *newcomers)
        name = await cluster.stop_follower()
        await wait_noticed(cluster)
        with pytest.raises((errors.GroupUnhealthy, errors.NotEnoughStarted)):
            await change_once(leader, RemoveMember(cluster.follower().engine.node_id))
        await change(leader, RemoveMember(name))  # a stopped member can be removed
        assert set(members_of(leader)) == set(cluster.group.names) - {name}

    @with_members
    async def test_changes_at_once_do_not_undo_each_other(self, cluster: RunningNodes) -> None:
        """Concurrent changes are applied one after another."""
        nodes = list(cluster.nodes.values())
        first, second, third = cluster.group.names
        address = cluster.group.address
        await asyncio.gather(
            change(nodes[0], AddMember("dan", address("dan"), learner=True)),
            change(nodes[1], UpdateMember(second, address(second), b"two")),
            change(nodes[2], UpdateMember(third, address(third), b"three")),
            change(nodes[0], UpdateMember(first, address(first), b"one")),
        )
        await propose(nodes[0], b"x")
        found = {member.id: member.context for member in nodes[0].status().engine.members}
        assert found == {first: b"one", second: b"two", third: b"three", "dan": b""}

    @with_members
    async def test_many_members_change_in_one_step(self, cluster: RunningNodes) -> None:
        """Joint consensus replaces two members by one in a single change."""
        leader = await cluster.agree()
        await cluster.start("dan")
        followers = [
            name for name in cluster.nodes if name != leader.engine.node_id and name != "dan"
        ]
        await change(leader, AddMember("dan", cluster.group.address("dan"), learner=True))
        await accepted(
            lambda: change(leader, PromoteMember("dan"), *map(RemoveMember, followers)),
            errors.LearnerNotReady,
        )
        for name in followers:
            await stop_removed(cluster, name)
        assert set(members_of(leader)) == {leader.engine.node_id, "dan"}
        await propose(leader, b"two are left")
        await cluster.caught_up(1)

    @with_members
    async def test_the_members_survive_a_restart_of_all(self, cluster: RunningNodes) -> None:
        """The members are restored from the log, not from the constructor's arguments."""
        first, *others = cluster.group.names
        await cluster.start("dan")
        await change(cluster.nodes[first], AddMember("dan", cluster.group.address("dan")))
        await wait_caught_up(cluster, "dan")
        await change(cluster.nodes["dan"], RemoveMember(first))
        await stop_removed(cluster, first)
        await propose(await cluster.agree(), b"kept")
        names = list(cluster.nodes)
        for name in names:
            await cluster.stop(name)
        for name in names:
            await cluster.start(name)
        await cluster.agree()
        await cluster.caught_up(1)
        for node in cluster.nodes.values():
            assert set(members_of(node)) == {*others, "dan"}
            assert machine_of(node).commands == [b"kept"]

    @with_members
    async def test_leadership_is_handed_to_another_voter(self, cluster: RunningNodes) -> None:
        """Only the leader can transfer leadership, and only to another voter."""
        with pytest.raises(errors.BadTransferTarget):
            await transfer_leadership(cluster, "nobody")
        leader, target = await cluster.agree(), cluster.follower()
        await transfer_leadership(cluster, target.engine.node_id)
        await propose(leader, b"x")


async def wait_caught_up(cluster: RunningNodes, name: str) -> None:
    """Wait until a new member has applied everything that is committed."""
    index = max(node.status().engine.commit_index for node in cluster.nodes.values())
    node = cluster.nodes[name]
    await eventually(lambda: node.status().applied_index >= index, f"{name} caught up")


async def transfer_leadership(cluster: RunningNodes, name: str) -> None:
    """Have the current leader transfer leadership until the member ``name`` leads."""

    async def transferred() -> bool:
        for node in cluster.nodes.values():
            if node.status().engine.role is Role.LEADER:
                if node.engine.node_id == name:
                    return True
                with contextlib.suppress(errors.ProposalDropped):
                    await node.transfer_leadership(name, timeout_s=WAIT_S)
            else:
                with pytest.raises((errors.NotLeader, errors.BadTransferTarget)):
                    await node.transfer_leadership("nobody")
        return False

    await eventually(transferred, f"{name} leads")


async def wait_noticed(cluster: RunningNodes) -> None:
    """Wait until the leader considers a stopped member unreachable: it refuses new ones then."""
    attempts = itertools.count(1)

    async def refused() -> bool:
        name = f"late{next(attempts)}"
        (node, *_) = cluster.nodes.values()
        try:
            await change_once(node, AddMember(name, cluster.group.address(name), learner=True))
        except errors.GroupUnhealthy, errors.NotEnoughStarted:
            return True
        await change(node, RemoveMember(name))
        return False

    await eventually(refused, "a learner that is refused while a member is away")


async def stop_removed(cluster: RunningNodes, name: str) -> None:
    """Wait until a member halts because it was removed, then stop it."""
    async with asyncio.timeout(WAIT_S):
        await cluster.nodes[name].wait_halted()
    assert cluster.nodes[name].status().removed
    await cluster.stop(name)
