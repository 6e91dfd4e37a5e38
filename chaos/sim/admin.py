"""A simulated administrator: transfers leadership, changes, replaces and rebuilds members."""

from __future__ import annotations

from typing import Final

from chaos.sim.cluster import Actor, SimulatedCluster
from chaos.sim.eventloop import SECOND_US
from chaos.sim.member import SimulatedMember
from consensus.errors import ConsensusError
from consensus.raft.configuration import Configuration
from consensus.types import AddMember, MemberChange, NodeId, PromoteMember, RemoveMember

MEMBERS_MAX: Final = 6
"""Largest number of voters and learners in the group."""
VOTERS_MAX: Final = 5
MEMBERS_EVER_MAX: Final = 16
"""Members created in one run, retired ones included: names are not reused."""
CHANGES: Final = (
    *("grow", "learner", "promote", "promote", "shrink", "leader", "replace", "demote"),
    "overhaul",
)
RETRY_US: Final = SECOND_US // 4
STEPS_SHARE: Final = 0.5
"""Share of changes that are requested as steps (add, promote, remove), which the leader validates.
The others state the new members directly, which allows changes that no step does."""


class Admin(Actor):
    """Administers the cluster of one run."""

    name = "admin"

    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster, cluster.stream("admin"))
        self._steps_prng = cluster.stream("admin's steps")
        self._rebuilt_log_base = 0
        """A member without a state can send only the entries after this index, and no snapshot."""

    def schedule(self) -> None:
        self._repeat(self._cluster.options.transfer_every_s, self.transfer)
        self._repeat(self._cluster.options.membership_every_s, self.change)
        self._repeat(self._cluster.options.rebuild_every_s, self.rebuild)

    def rebuild(self) -> None:
        """Let a member take the leader's state, with or without a restart, if another keeps one."""
        cluster = self._cluster
        member = self.prng.choice(cluster.active_members)
        if not member.available:
            return
        needed = max(self._rebuilt_log_base, member.core.log.snapshot.index)
        others = (other for other in cluster.active_members if other is not member)
        if not any(_keeps_state(other, needed) for other in others):
            return
        self._rebuilt_log_base = needed
        cluster.note("rebuild", member.name)
        if self.prng.random() < 0.5:
            member.request_state()
            return
        cluster.count("rebuilds")
        member.crash(cluster.draw_crash_mode())
        member.rebuild_reason = "a rebuild was requested"
        member.restart_later()

    def transfer(self) -> None:
        leader = self._cluster.leader()
        if leader is None:
            return
        configuration = leader.core.configuration
        target = self.prng.choice(configuration.voters)
        if target == leader.name or configuration.joint:
            return
        self._cluster.note("transfer", leader.name, target)
        self._cluster.count("transfers")
        leader.transfer_leadership(target)

    def change(self) -> None:
        leader = self._cluster.leader()
        if leader is None:
            return
        prng = self.prng
        configuration = leader.core.configuration
        voters, learners = set(configuration.voters), set(configuration.learners)
        followers = sorted(voters - {leader.name})
        kind = prng.choice(CHANGES)
        may_grow = len(voters) + len(learners) < MEMBERS_MAX
        if kind == "grow" and may_grow and len(voters) < VOTERS_MAX:
            voters.update(self._new_member())
        elif kind == "learner" and may_grow:
            learners.update(self._new_member())
        elif kind == "promote" and learners and len(voters) < VOTERS_MAX:
            voters.add(sorted(learners)[0])
            learners -= voters
        elif kind == "shrink" and len(voters) > 1 and followers:
            voters.remove(prng.choice(followers))
        elif kind == "leader" and followers:
            voters.discard(leader.name)
        elif kind == "replace" and followers:
            voters.remove(prng.choice(followers))
            voters.update(self._new_member())
        elif kind == "overhaul" and len(followers) > 1:
            # Two of three at once: without a joint configuration two disjoint majorities.
            voters.difference_update(prng.sample(followers, 2))
            voters.update(self._new_member(), learners)
            learners = set()
        elif kind == "demote" and len(voters) > 1 and followers:
            chosen = prng.choice(followers)
            voters.remove(chosen)
            learners.add(chosen)
        else:
            return
        self._request(leader, kind, voters, learners)

    def _new_member(self) -> set[NodeId]:
        """Return the name of a member that can be added; at most one."""
        cluster = self._cluster
        leader = cluster.leader()
        if cluster.options.reusable_ids and leader is not None:
            removed = cluster.invariants.ever_members - set(leader.core.configuration.members)
            if removed:
                cluster.count("ids reused")
                return {min(removed)}
        in_logs = set(cluster.invariants.ever_members)
        for member in cluster.running_members:
            for _, configuration in member.core.log.configurations:
                in_logs.update(configuration.members)
        for name, member in cluster.members.items():
            if not member.retired and not member.damaged and name not in in_logs:
                return {name}
        if len(cluster.members) >= MEMBERS_EVER_MAX:
            return set()
        return {cluster.new_member(Configuration()).name}

    def _request(
        self, leader: SimulatedMember, kind: str, voters: set[NodeId], learners: set[NodeId]
    ) -> None:
        cluster = self._cluster
        steps = steps_between(leader.core.configuration, voters, learners)
        try:
            if leader.driver and steps and self._steps_prng.random() < STEPS_SHARE:
                leader.driver.change_members(steps)
                cluster.count("changes in steps")
            else:
                leader.core.change_membership(sorted(voters), sorted(learners))
        except ConsensusError as error:
            cluster.note("no change", kind, str(error))
            return
        cluster.note("change", kind, *sorted(voters), "+", *sorted(learners))
        cluster.count(f"change {kind}")
        leader.process_events()

    def retire_removed(self) -> None:
        """End the processes of removed members, some time after the change is committed."""
        cluster = self._cluster
        index, configuration = cluster.invariants.configuration
        if not index or configuration.joint or cluster.options.reusable_ids:
            return
        for name in sorted(cluster.invariants.ever_members - set(configuration.members)):
            member = cluster.members[name]
            if not member.retired and self.prng.random() < 0.3:
                cluster.note("retire", name)
                cluster.count("members retired")
                cluster.retire(member)

    def replace_damaged(self, _: None = None) -> None:
        """Replace members whose disks are damaged by new ones; retry until that is done."""
        cluster = self._cluster
        leader = cluster.leader()
        if leader is not None:
            configuration = leader.core.configuration
            damaged = {name for name in configuration.members if cluster.members[name].damaged}
            if not damaged:
                return
            voters = set(configuration.voters) - damaged
            if len(voters) < len(configuration.voters):
                voters.update(self._new_member())
            self._request(leader, "repair", voters, set(configuration.learners) - damaged)
        cluster.call_at(cluster.now + RETRY_US, self.replace_damaged)


def steps_between(
    before: Configuration, voters: set[NodeId], learners: set[NodeId]
) -> list[MemberChange]:
    """Return the steps that lead to these members; none if a voter is to become a learner."""
    if set(before.voters) & learners:
        return []
    steps: list[MemberChange] = [
        RemoveMember(node) for node in before.members if node not in voters | learners
    ]
    for node in sorted(voters | learners):
        if node not in before.members:
            steps.append(AddMember(node, "", learner=node in learners))
        elif node in voters and node in before.learners:
            steps.append(PromoteMember(node))
    return steps


def _keeps_state(member: SimulatedMember, index: int) -> bool:
    """Return whether a member has a state that includes the entry at ``index``."""
    if not member.available or member.driver is None:
        return False
    core = member.core
    return member.driver.has_state and not core.wants_state and core.applied_index >= index
