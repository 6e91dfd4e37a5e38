"""``chaos sim``: exit status, output and refused options."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner, Result

import chaos.sim.runner
from chaos.cli import main
from chaos.sim.invariants import Violation
from chaos.sim.simulation import Simulation


def sim(*arguments: str) -> Result:
    """Run the command in this process."""
    return CliRunner().invoke(main, ["sim", "--jobs", "1", *arguments])


@pytest.fixture
def violating(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make seed 1 violate an invariant at its end."""

    class Violating(Simulation):
        def run(self, seconds: float = 30.0, faulty_s: float | None = None) -> None:
            super().run(seconds, faulty_s)
            if self.seed == 1:
                raise Violation("election safety: [n1] and n2 both led term 3")

    monkeypatch.setattr(chaos.sim.runner, "Simulation", Violating)


@pytest.mark.slow
def test_seeds_without_a_violation_are_ok() -> None:
    result = sim("--seeds", "3", "--seconds", "10", "--replay", "2")
    assert result.exit_code == 0, result.output
    assert "3 seeds, 0.01 simulated hours" in result.output
    assert "times real time per core" in result.output
    assert "2 seeds replayed in another process: the same" in result.output
    assert "verdict ok" in result.output


def test_json_document() -> None:
    document = json.loads(sim("--seeds", "2", "--seconds", "10", "--json").output)
    assert document["verdict"] == "ok" and document["seeds"] == 2
    assert document["times_real_time"] > 0 and document["acknowledged"] > 0


@pytest.mark.usefixtures("violating")
def test_violation_is_printed_with_its_replay_command() -> None:
    result = sim("--seeds", "3", "--seconds", "10")
    assert result.exit_code == 1
    assert "election safety: [n1] and n2 both led term 3" in result.output
    assert "replay: chaos sim --seed 1 --seconds 10 --trace" in result.output
    assert "options {" in result.output


@pytest.mark.slow
@pytest.mark.usefixtures("violating")
def test_violation_in_the_json_document() -> None:
    result = sim("--seeds", "3", "--seconds", "10", "--json")
    assert result.exit_code == 1
    (violation,) = json.loads(result.output)["violations"]
    assert violation["seed"] == 1 and "election safety" in violation["error"]


def test_unexpected_error_is_a_violation_with_its_location(monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(self: Simulation, seconds: float = 30.0) -> None:
        raise KeyError("n9")

    monkeypatch.setattr(Simulation, "run", broken)
    result = sim("--seed", "1")
    assert result.exit_code == 1
    assert "KeyError: 'n9' (test_cli.py:" in result.output
    assert "Traceback" not in result.output


@pytest.mark.slow
def test_trace_prints_events() -> None:
    result = sim("--seed", "2", "--seconds", "10", "--trace")
    assert result.exit_code == 0
    for text in ("AppendEntries", "RequestVote", "applied", "role", "trace hash"):
        assert text in result.output


@pytest.mark.slow
def test_seeds_are_divided_among_processes() -> None:
    result = CliRunner().invoke(
        main, ["sim", "--seeds", "9", "--jobs", "2", "--seconds", "10", "--json"]
    )
    assert json.loads(result.output)["seeds"] == 9


@pytest.mark.slow
def test_seeds_of_a_commit_continue_until_the_time_limit() -> None:
    result = sim(
        *("--seeds", "1", "--from-commit", "abc", "--time-limit", "2", "--seconds", "10", "--json")
    )
    assert result.exit_code == 0
    assert json.loads(result.output)["seeds"] > 1


def test_too_little_load_is_invalid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(chaos.sim.runner, "ACKNOWLEDGED_PER_S_MIN", 1e9)
    result = sim("--seeds", "1", "--seconds", "10")
    assert result.exit_code == 2 and "verdict invalid" in result.output


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("--trace",), "--trace requires --seed"),
        (("--from-commit", "abc"), "give --time-limit too"),
        (("--seeds", "0"), "runs nothing"),
    ],
)
def test_conflicting_options_are_refused(arguments: tuple[str, ...], text: str) -> None:
    result = sim(*arguments)
    assert result.exit_code == 2 and text in result.output
