"""Repair of divergent logs, repeated power loss of all members, and regression seeds."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from chaos.checkers.verdict import Verdict
from chaos.cli import main
from chaos.sim.options import KILL_ALL, Options
from chaos.sim.runner import Summary, run_seed
from chaos.sim.simulation import Simulation
from chaos.sim.trace import Trace
from consensus.engines.native.proposals import batches
from consensus.raft.core import Core
from consensus.raft.messages import AnyMessage, AppendEntriesResponse, RequestState

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
DIVERGENT = 10_000
ROUND_TRIPS_MAX = 3
KILL_ALL_SEEDS = 3


def test_ten_thousand_divergent_entries_are_repaired_in_three_round_trips(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    options = Options(
        inflight_bytes_max=10_000_000, uncommitted_bytes_max=10_000_000, snapshot_entries=100_000
    )
    simulation = Simulation(7, options)
    simulation.clients.schedule()
    simulation.advance(3_000_000)
    old = simulation.leader()
    assert old is not None and old.driver is not None
    others = [name for name in simulation.members if name != old.name]
    links = [(old.name, name) for name in others] + [(name, old.name) for name in others]
    simulation.network.cut(links)
    before = old.driver.core.log.last_index
    monkeypatch.setattr(batches, "BATCH_COMMANDS_MAX", 1)
    old.propose([b"d%d" % number for number in range(DIVERGENT)])
    assert old.driver.core.log.last_index == before + DIVERGENT
    simulation.advance(10_000_000)  # another leader commits; the old one has stepped down
    new = simulation.leader()
    assert new is not None and new is not old and new.driver is not None
    assert old.driver.core.log.last_index >= before + DIVERGENT

    responses: list[bool] = []
    noted = Trace.message

    def note(self: Trace, now: int, message: AnyMessage) -> None:
        if isinstance(message, AppendEntriesResponse) and message.sender == old.name:
            responses.append(message.success)
        noted(self, now, message)

    monkeypatch.setattr(Trace, "message", note)
    simulation.network.restore(links)
    simulation.advance(5_000_000)
    assert simulation.leader() is new
    assert True in responses
    refused = responses.index(True)
    assert refused + 1 <= ROUND_TRIPS_MAX, f"{refused} refusals before the logs agreed"
    assert False not in responses[refused:]
    assert old.driver.core.commit_index >= before
    assert old.driver.core.log.last_term == new.driver.core.term
    assert old.host.commands == new.host.commands[: len(old.host.commands)]
    assert not any(command.startswith(b"d") for command in new.host.commands)


def test_power_loss_of_all_members_loses_no_acknowledged_command() -> None:
    summary = Summary()
    for seed in range(KILL_ALL_SEEDS):
        outcome = run_seed(seed, profile=KILL_ALL)
        assert outcome.verdict is Verdict.OK, f"seed {seed}: {outcome.error}"
        summary.add(outcome)
    assert summary.counts["crash of all"] >= 5 * KILL_ALL_SEEDS
    assert summary.counts["unsynced writes lost"] and summary.counts["torn write"]
    assert summary.acknowledged > 100 * KILL_ALL_SEEDS


@pytest.mark.parametrize("seed", [4182, 17774, 50340, 220186190650423])
def test_regression_seeds_with_a_damaged_last_segment_or_vote(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(Core, "elect_early", lambda core: None)  # it would change the run
    assert run_seed(seed).verdict is Verdict.OK


def test_regression_seed_with_a_snapshot_sent_repeatedly() -> None:
    """One of two voters needs the snapshot: nothing is committed until it confirms it."""
    outcome = run_seed(1125)
    assert outcome.verdict is Verdict.OK and outcome.counts["snapshots sent"] < 100


def test_regression_seed_with_a_crash_during_the_restore_of_a_requested_state() -> None:
    outcome = run_seed(110409641658472)
    assert outcome.verdict is Verdict.OK, outcome.error
    assert outcome.counts["restores repeated"]


def test_profile_option_is_refused_for_pysyncobj() -> None:
    arguments = ["sim", "--profile", "kill-all", "--seconds", "10", "--seeds", "1", "--jobs", "1"]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code == 0 and "crash of all" in result.output
    result = CliRunner().invoke(main, [*arguments, "--engine", "pysyncobj"])
    assert result.exit_code == 2 and "--profile requires --engine native" in result.output


def test_regression_seed_with_a_rebuild_before_a_snapshot_has_replaced_the_log() -> None:
    assert run_seed(756).error == ""


def test_a_leader_crashes_while_it_answers_a_request_for_its_state() -> None:
    simulation = Simulation(7, Options())
    simulation.clients.schedule()
    simulation.advance(3_000_000)
    while not (leader := simulation.leader()).available:
        simulation.advance(100)
    leader.operations_until_crash = 1
    leader.receive(RequestState(leader.core.peers[0], leader.name, leader.core.term, 0))
    assert leader.driver is None
