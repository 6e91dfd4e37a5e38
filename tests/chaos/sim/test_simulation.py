"""Complete runs: fixed seeds, single faults, known bugs, and reproducible traces."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import attrs
import pytest

from chaos.checkers.verdict import Verdict
from chaos.sim.disk import CrashMode, SimFile
from chaos.sim.invariants import Violation
from chaos.sim.member import SimulatedMember
from chaos.sim.options import Options
from chaos.sim.runner import Summary, digests_elsewhere, run_seed, seeds_of_commit
from chaos.sim.simulation import Simulation
from consensus.engines.native.driver import Driver
from consensus.raft import reads
from consensus.raft.core import Core
from consensus.raft.log import RaftLog
from consensus.raft.progress import SeenProposals
from consensus.raft.ready import Ready
from consensus.types import Role

pytestmark = pytest.mark.timeout(600)  # simulations need much CPU time
EFFECT_SEEDS = (*range(30, 55), 60, 317)
"""Seeds in which every kind of fault has an effect; replace them if one has none."""
PLANTED_SEEDS_MAX = 100


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_fixed_seeds_have_no_violation_and_every_fault_has_an_effect() -> None:
    summary = Summary()
    for seed in EFFECT_SEEDS:
        outcome = run_seed(seed)
        assert outcome.verdict is Verdict.OK, f"seed {seed}: {outcome.error}"
        summary.add(outcome)
    assert summary.verdict is Verdict.OK
    assert summary.without_effect == []


@pytest.mark.slow
def test_run_without_faults_has_one_election() -> None:
    simulation = Simulation(1, Options())
    simulation.run(30)
    assert simulation.counts["elections won"] == 1
    assert simulation.invariants.acknowledged > 0.9 * simulation.clients.commands
    assert simulation.counts["messages lost"] == simulation.counts["crash lose_all"] == 0


@pytest.mark.slow
def test_the_same_seed_gives_the_same_trace_in_another_process() -> None:
    seeds = [3, 14, 15, 92]
    here = {seed: run_seed(seed).digest for seed in seeds}
    assert here == {seed: run_seed(seed).digest for seed in seeds}
    assert here == digests_elsewhere(seeds)
    assert len(set(here.values())) == len(seeds)


def test_trace_hash_depends_on_every_byte() -> None:
    digests = set()
    for command in (b"one", b"two"):
        simulation = Simulation(1, Options())
        simulation.advance(2_000_000)
        leader = simulation.leader()
        assert leader is not None
        leader.propose([command])
        simulation.advance(2_000_000)
        digests.add(simulation.trace.digest)
    assert len(digests) == 2


def test_seeds_depend_on_the_commit() -> None:
    drawn = seeds_of_commit("abc")
    first = [next(drawn) for _ in range(5)]
    again = seeds_of_commit("abc")
    assert first == [next(again) for _ in range(5)]
    assert first[0] != next(seeds_of_commit("abd"))


# -- known bugs ------------------------------------------------------------------------------


def _votes_forgotten(patch: pytest.MonkeyPatch) -> None:
    handle = Driver._handle_ready

    def forgetful(self: Driver, ready: Ready) -> None:
        if ready.hard_state is not None:
            ready = attrs.evolve(ready, hard_state=attrs.evolve(ready.hard_state, voted_for=None))
        handle(self, ready)

    patch.setattr(Driver, "_handle_ready", forgetful)


def _acknowledged_before_the_sync(patch: pytest.MonkeyPatch) -> None:
    handle = Driver._handle_ready

    def hasty(self: Driver, ready: Ready) -> None:
        for message in ready.messages_after_persist:
            self._send(message)
        handle(self, attrs.evolve(ready, messages_after_persist=()))

    patch.setattr(Driver, "_handle_ready", hasty)


def _never_synced(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SimFile, "sync", lambda self: self._disk.begin_sync())


def _votes_for_any_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftLog, "is_up_to_date", lambda self, index, term: True)


def _reads_without_a_round(patch: pytest.MonkeyPatch) -> None:
    def at_once(core: Any, read: Any) -> None:
        reads._answer(core, read, core.commit_index if read.sender == core.node_id else None)

    patch.setattr(reads, "handle_read_index", at_once)


def _forwarded_twice(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(SeenProposals, "add", lambda self, sender, request: True)


def test_read_before_the_first_commit_of_the_term_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """Random options rarely give a read directly after a change of leader."""
    monkeypatch.setattr(reads, "_own_term_committed", lambda core: True)
    options = Options(transfer_every_s=0.1, reads_per_s=200, calls_per_s=100, sync_us=(50, 20_000))
    with pytest.raises(Violation, match="stale read"):
        Simulation(1, options).run(30)


@pytest.mark.slow_variants
@pytest.mark.parametrize(
    ("plant", "first_seed"),
    [
        (_votes_forgotten, 0),
        (_acknowledged_before_the_sync, 0),
        (_never_synced, 0),
        (_votes_for_any_log, 6),
        (_reads_without_a_round, 6),
        (_forwarded_twice, 0),
    ],
)
def test_known_bugs_are_found(
    plant: Callable[[pytest.MonkeyPatch], None], first_seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(monkeypatch)
    seeds = range(first_seed, first_seed + PLANTED_SEEDS_MAX)
    assert any(run_seed(seed).verdict is Verdict.VIOLATED for seed in seeds)


# -- one fault at a time ----------------------------------------------------------------------


def settled(options: Options | None = None) -> Simulation:
    """Return a simulation of three members with a leader and no faults."""
    simulation = Simulation(7, options or Options())
    simulation.clients.schedule()
    simulation.advance(3_000_000)
    assert simulation.leader() is not None
    return simulation


def cut(simulation: Simulation, one: str, other: str) -> None:
    """Cut a link both ways."""
    simulation.network.cut([(one, other), (other, one)])


def test_partial_partition_does_not_depose_the_leader() -> None:
    """A follower that has lost the leader but sees the third member cannot depose it."""
    simulation = settled()
    leader = simulation.leader()
    assert leader is not None and leader.driver is not None
    term = leader.driver.core.term
    other = next(name for name in simulation.members if name != leader.name)
    cut(simulation, leader.name, other)
    before = simulation.invariants.acknowledged
    simulation.advance(10_000_000)
    assert simulation.leader() is leader and leader.driver.core.term == term
    assert simulation.invariants.acknowledged > before


def test_isolated_follower_returns_without_a_new_term() -> None:
    simulation = settled()
    leader = simulation.leader()
    assert leader is not None and leader.driver is not None
    term = leader.driver.core.term
    isolated = next(name for name in simulation.members if name != leader.name)
    for name in simulation.members:
        if name != isolated:
            cut(simulation, isolated, name)
    simulation.advance(10_000_000)
    simulation.network.heal()
    simulation.advance(3_000_000)
    assert simulation.leader() is leader and leader.driver.core.term == term
    assert (
        simulation.members[isolated].host.applied.index >= len(simulation.invariants.applied) - 40
    )


def test_a_leader_without_a_quorum_steps_down_within_two_election_timeouts() -> None:
    simulation = settled()
    old = simulation.leader()
    assert old is not None and old.driver is not None
    for name in simulation.members:
        if name != old.name:
            cut(simulation, old.name, name)
    simulation.advance(2 * simulation.options.election_timeout_us + simulation.options.tick_us)
    assert old.driver.core.role is not Role.LEADER
    simulation.advance(3 * simulation.options.election_timeout_us)
    new = simulation.leader()
    assert new is not None and new is not old


def test_leadership_transfer_ends_within_one_election_timeout() -> None:
    simulation = settled()
    leader = simulation.leader()
    assert leader is not None and leader.driver is not None
    target = next(name for name in simulation.members if name != leader.name)
    leader.driver.core.transfer_leadership(target)
    leader.process_events()
    simulation.advance(simulation.options.election_timeout_us)
    new = simulation.leader()
    assert new is not None and new.name == target


def test_leadership_transfer_to_a_stopped_member_is_aborted() -> None:
    simulation = settled()
    leader = simulation.leader()
    assert leader is not None and leader.driver is not None
    target = next(name for name in simulation.members if name != leader.name)
    for name in simulation.members:
        if name != target:
            cut(simulation, target, name)
    leader.driver.core.transfer_leadership(target)
    leader.process_events()
    simulation.advance(simulation.options.election_timeout_us + simulation.options.tick_us)
    before = simulation.invariants.acknowledged
    simulation.advance(simulation.options.election_timeout_us)
    assert simulation.leader() is leader
    assert simulation.invariants.acknowledged > before


def lose_committed_entries(
    simulation: Simulation,
) -> tuple[SimulatedMember, SimulatedMember, SimulatedMember]:
    """Damage committed entries of the follower that has them, and stop the leader.

    Returns: the leader, the damaged follower, and the follower that was isolated.
    """
    leader = simulation.leader()
    assert leader is not None
    damaged, behind = (member for member in simulation.active_members if member is not leader)
    for member in (leader, damaged):
        cut(simulation, member.name, behind.name)
    before = simulation.invariants.highest_acknowledged
    simulation.advance(4_000_000)
    assert simulation.invariants.highest_acknowledged > before + 20
    damaged.crash(CrashMode.LOSE_ALL)
    content = damaged.log_files.durable_contents()[-1]
    content.durable[3 * 4_096 + 60] ^= 1  # in the second batch
    content.current = bytearray(content.durable)
    damaged.bits_flipped = True
    leader.crash(CrashMode.LOSE_ALL)
    simulation.network.heal()
    damaged.start()
    return leader, damaged, behind


def test_damaged_member_does_not_vote_for_a_candidate_without_the_lost_entries() -> None:
    simulation = settled()
    leader, damaged, behind = lose_committed_entries(simulation)
    assert damaged.repairing
    simulation.advance(10 * simulation.options.election_timeout_us)
    assert simulation.leader() is None, "no member can be elected safely without the old leader"
    leader.start()
    simulation.advance(8 * simulation.options.election_timeout_us)
    assert not damaged.repairing
    assert simulation.leader() is not None
    simulation.clients.stop()
    simulation.advance(4 * simulation.options.election_timeout_us)
    assert damaged.host.commands == leader.host.commands == behind.host.commands


def test_vote_of_a_damaged_member_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Core, "repairing", property(lambda core: False))
    simulation = settled()
    with pytest.raises(Violation, match="leader completeness"):
        lose_committed_entries(simulation)
        simulation.advance(10 * simulation.options.election_timeout_us)


def test_a_leader_whose_disk_stalls_is_replaced() -> None:
    simulation = settled(Options(slow_sync_us=3_000_000))
    old = simulation.leader()
    assert old is not None
    old.slow_until = simulation.now + 60_000_000
    simulation.advance(6 * simulation.options.election_timeout_us)
    new = simulation.leader()
    assert new is not None and new is not old


def test_endless_loop_is_a_violation() -> None:
    simulation = Simulation(1, Options())

    def again(_: None) -> None:
        simulation.call_at(simulation.now, again)

    again(None)
    with pytest.raises(Violation, match="an endless loop"):
        simulation.advance(1)


def test_a_commit_is_not_looked_up_in_a_log_that_was_just_compacted():
    assert run_seed(504198).error == ""


def test_a_member_that_never_had_a_state_does_not_count_as_its_copy(monkeypatch) -> None:
    monkeypatch.setattr(Core, "elect_early", lambda core: None)  # it would change the run
    result = run_seed(164517403317957, seconds=30)
    assert result.error == ""
