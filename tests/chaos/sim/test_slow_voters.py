"""Membership changes in simulated groups with a voter that answers, but stores nothing."""

import pytest

from chaos.sim.disk import CrashMode
from chaos.sim.options import Options
from chaos.sim.simulation import Simulation
from consensus.errors import ConsensusError, LearnerNotReady
from consensus.quorum import is_quorum
from consensus.raft.changes import available_members, next_configuration
from consensus.raft.configuration import Configuration
from consensus.raft.state import RaftState
from consensus.types import AddMember, PromoteMember, RemoveMember

HOUR_US = 3600 * 10**6


class Group:
    def __init__(self, nodes, seed=1):
        options = Options(
            nodes=nodes, slow_sync_us=HOUR_US, snapshot_entries=100_000, durable_machine=False
        )
        self.simulation = Simulation(seed, options)
        self.simulation.clients.schedule()
        self.advance(6)
        self.leader = self.simulation.leader()
        self.followers = sorted(self.simulation.members.keys() - {self.leader.name})

    def advance(self, election_timeouts):
        self.simulation.advance(election_timeouts * self.simulation.options.election_timeout_us)

    def hang(self, *names):
        for name in names:
            self.simulation.members[name].slow_until = HOUR_US

    def accepts(self, change):
        try:
            self.leader.driver.change_members([change])
        except ConsensusError:
            return False
        self.leader.process_events()
        self.advance(3)
        return True

    def commits(self):
        before = self.simulation.acknowledged
        self.advance(8)
        return self.simulation.acknowledged > before


CASES = [
    pytest.param(nodes, slow, dead, removed, id=f"{nodes}-{slow} slow-{dead} dead-{removed}")
    for nodes, slow, dead in [(3, 1, 0), (4, 1, 0), (5, 1, 1), (5, 2, 0), (5, 1, 0)]
    for removed in ("healthy", "slow", "dead", "leader")
    if dead or removed != "dead"
]


def remove(nodes, slow, dead, removed):
    """Return whether the removal was accepted, whether it was safe, and whether commits go on."""
    group = Group(nodes)
    names = group.followers
    kinds = {"slow": names[:slow], "dead": names[slow : slow + dead]}
    kinds |= {"healthy": names[slow + dead :], "leader": [group.leader.name]}
    group.hang(*kinds["slow"])
    for name in kinds["dead"]:
        group.simulation.members[name].crash(CrashMode.LOSE_ALL)
    group.advance(7)
    assert available_members(group.leader.core) >= set(kinds["slow"])
    working = nodes - slow - dead - (removed in ("healthy", "leader"))
    is_accepted = group.accepts(RemoveMember(kinds[removed][0]))
    return is_accepted, is_quorum(working, nodes - 1), group.commits()


@pytest.mark.slow_variants
@pytest.mark.parametrize(("nodes", "slow", "dead", "removed"), CASES)
def test_a_removal_is_accepted_exactly_if_the_group_can_commit_afterwards(
    nodes, slow, dead, removed
):
    is_accepted, is_safe, commits = remove(nodes, slow, dead, removed)
    assert is_accepted == is_safe
    assert commits


def test_the_group_stops_if_a_slow_voter_counts(monkeypatch):
    monkeypatch.setattr(RaftState, "keeps_up", lambda state, node: True)
    assert remove(3, 1, 0, "healthy") == (True, False, False)


def test_the_slow_voter_cannot_leave_a_dead_one_in_the_quorum():
    group = Group(3)
    slow, dead = group.followers
    group.hang(slow)
    group.advance(7)
    group.simulation.members[dead].crash(CrashMode.LOSE_ALL)
    group.advance(2)
    assert not group.accepts(RemoveMember(slow))


def test_a_learner_can_be_added_to_replace_a_slow_voter():
    group = Group(3)
    group.hang(group.followers[0])
    group.advance(7)
    new = group.simulation.new_member(Configuration()).name
    assert group.accepts(AddMember(new, "", learner=True))
    assert group.accepts(PromoteMember(new))
    assert group.accepts(RemoveMember(group.followers[0]))
    assert group.commits()


def test_a_sole_voter_does_not_promote_a_slow_learner():
    group = Group(1)
    new = group.simulation.new_member(Configuration()).name
    assert group.accepts(AddMember(new, "", learner=True))
    group.advance(100)
    group.hang(new)
    group.advance(7)
    with pytest.raises(LearnerNotReady, match="caught up"):
        next_configuration(group.leader.core, [PromoteMember(new)])


def test_a_leader_with_a_hung_disk_does_not_count_itself():
    group = Group(3)
    core = group.leader.core
    group.hang(group.leader.name, *group.followers)  # Otherwise a follower would take over.
    group.advance(4)
    assert core.keeps_up(core.node_id)
    group.advance(3)
    assert core.is_leader and not core.keeps_up(core.node_id)
