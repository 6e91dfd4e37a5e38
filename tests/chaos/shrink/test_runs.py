"""Shrinking runs on real processes, which are replaced: the plan alone determines a failure."""

from __future__ import annotations

import functools
import json
from collections.abc import Callable
from pathlib import Path

import attrs
import pytest
from click.testing import CliRunner

import chaos.shrink.cli
import chaos.shrink.runs
from chaos.checkers.verdict import Kind
from chaos.cli import main
from chaos.cluster.cluster import ClusterFailed, ClusterOptions
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.history.format import HistoryError
from chaos.nemesis.plan import Plan, PlannedFault, fault_of, parse_plan
from chaos.runner.cell import CellOptions
from chaos.shrink.runs import FailedRun, Progress, attempt, failed_run, shrink_run
from chaos.shrink.seeds import DoesNotFail
from chaos.workloads.base import WorkloadOptions
from tests.chaos.runner.histories import write_history

LOST = frozenset({Kind.LOST_WRITE})
KINDS = ("net.latency", "net.partition", "proc.pause", "proc.kill", "net.reset", "net.stall")


def fault(kind: str, at_s: float) -> PlannedFault:
    return fault_of({"kind": kind, "at": at_s, "for": 1.0})


PLAN = Plan(tuple(fault(kind, 2.0 * number) for number, kind in enumerate(KINDS, start=1)), seed=5)
OPTIONS = CellOptions(KvstoreTarget(), (), 20.0, 5, given_plan=PLAN)


class Runs:
    """Replaces real runs: ``violations_of`` returns the kinds of violations of each."""

    def __init__(self, violations_of: Callable[[list[str], CellOptions], frozenset[Kind]]) -> None:
        self.plans: list[list[str]] = []
        self._violations_of = violations_of

    def __call__(
        self, options: CellOptions, directory: Path, left_s: float, progress: Progress
    ) -> frozenset[Kind]:
        assert options.given_plan is not None and left_s > 0
        directory.mkdir(parents=True)
        progress("running")
        self.plans.append([fault.kind for fault in options.given_plan.faults])
        return self._violations_of(self.plans[-1], options)


def killed(plan: list[str], _: CellOptions) -> frozenset[Kind]:
    return LOST if "proc.kill" in plan else frozenset()


def test_shrinks_to_the_one_needed_fault(tmp_path: Path) -> None:
    progress: list[str] = []
    runs = Runs(killed)
    found = shrink_run(
        FailedRun(OPTIONS, PLAN, LOST), tmp_path, progress=progress.append, attempt=runs
    )
    assert [one.kind for one in found.plan.faults] == ["proc.kill"]
    assert found.plan.faults[0].at_s == 0.5, "moved to the beginning"
    assert found.plan.seed == 5
    assert found.options.seconds == 2.5, "the load ends soon after the fault"
    assert found.is_minimal and found.tries == len(runs.plans) and found.kinds == LOST
    assert [path.name for path in tmp_path.iterdir()] == [found.history.parent.name]
    assert progress[0] == "try 1, 6 faults (best so far 6): running"


def test_shrinks_to_two_faults_that_are_needed_together(tmp_path: Path) -> None:
    wanted = {"net.partition", "net.reset"}
    runs = Runs(lambda plan, _: LOST if wanted <= set(plan) else frozenset())
    found = shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, attempt=runs)
    assert {one.kind for one in found.plan.faults} == wanted


def test_shrinks_to_no_faults_if_none_is_needed(tmp_path: Path) -> None:
    runs = Runs(lambda _plan, _options: LOST)
    found = shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, attempt=runs)
    assert found.plan.faults == ()


def test_one_failure_in_several_repeats_is_enough(tmp_path: Path) -> None:
    def every_third(plan: list[str], options: CellOptions) -> frozenset[Kind]:
        return killed(plan, options) if len(runs.plans) % 3 == 0 else frozenset()

    runs = Runs(every_third)
    found = shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, repeats=3, attempt=runs)
    assert [one.kind for one in found.plan.faults] == ["proc.kill"]
    with pytest.raises(DoesNotFail, match="no violation in 2 more runs of the whole plan"):
        runs = Runs(every_third)
        shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, repeats=1, attempt=runs)


def test_other_kinds_of_violation_do_not_count(tmp_path: Path) -> None:
    def violations_of(plan: list[str], _: CellOptions) -> frozenset[Kind]:
        return LOST if "net.stall" in plan else frozenset({Kind.STALE_READ})

    found = shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, attempt=Runs(violations_of))
    assert [one.kind for one in found.plan.faults] == ["net.stall"]


def test_whole_load_is_kept_if_a_short_one_passes(tmp_path: Path) -> None:
    def late(_: list[str], options: CellOptions) -> frozenset[Kind]:
        return LOST if options.seconds == 20.0 else frozenset()

    found = shrink_run(FailedRun(OPTIONS, PLAN, LOST), tmp_path, repeats=1, attempt=Runs(late))
    assert found.options.seconds == 20.0 and len(found.plan.faults) == 6


def test_best_run_is_returned_at_the_time_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = 0.0
    monkeypatch.setattr("chaos.shrink.runs.time.monotonic", lambda: now)

    def slow(plan: list[str], options: CellOptions) -> frozenset[Kind]:
        nonlocal now
        now += 10.0
        return killed(plan, options)

    runs = Runs(slow)
    failed = FailedRun(OPTIONS, PLAN, LOST)
    found = shrink_run(failed, tmp_path, time_limit_s=45.0, repeats=1, attempt=runs)
    assert len(runs.plans) == found.tries == 5
    assert not found.is_minimal and 1 < len(found.plan.faults) < 6


def test_run_that_cannot_start_is_no_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object) -> None:
        raise ClusterFailed("n1 does not start")

    monkeypatch.setattr(chaos.shrink.runs, "run_cell", fails)
    progress: list[str] = []
    assert attempt(OPTIONS, tmp_path, 5.0, progress.append) == frozenset()
    assert progress == ["n1 does not start"]


def recorded(directory: Path, **changes: object) -> Path:
    """Write the history of a run with a stale read; return its directory."""
    directory.mkdir()
    path = write_history(directory / "history.jsonl", seen="0-0")
    first, *rest = path.read_text().splitlines()
    header = json.loads(first) | {
        "target": "kvstore",
        "engine": "native",
        "machine": "",
        "seed": 5,
        "seconds": 20.0,
        "plan": PLAN.as_json(),
        "cluster": attrs.asdict(ClusterOptions(nodes=5)),
        "workload": "register",
        "load": attrs.asdict(WorkloadOptions(clients=9)),
        "model": "",
        **changes,
    }
    path.write_text("\n".join([json.dumps(header), *rest]) + "\n")
    return directory


def test_options_are_read_from_the_history(tmp_path: Path) -> None:
    run = failed_run(recorded(tmp_path / "run"))
    assert run.plan == PLAN and run.options.given_plan == PLAN
    assert run.options.cluster.nodes == 5 and run.options.load == WorkloadOptions(clients=9)
    assert run.kinds
    with pytest.raises(HistoryError, match="lacks the options to repeat the run"):
        failed_run(recorded(tmp_path / "other", cluster={"unknown": 3}))


def test_command_writes_the_plan_and_prints_how_to_run_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = recorded(tmp_path / "run")
    (violated,) = failed_run(run).kinds

    def violations_of(plan: list[str], _: CellOptions) -> frozenset[Kind]:
        return frozenset({violated}) if "proc.pause" in plan else frozenset()

    replaced = functools.partial(shrink_run, attempt=Runs(violations_of))
    monkeypatch.setattr(chaos.shrink.cli, "shrink_run", replaced)
    out = tmp_path / "out"
    result = CliRunner().invoke(main, ["shrink", str(run), "--repeats", "1", "--out", str(out)])
    assert result.exit_code == 1, result.output
    plan = parse_plan((out / "plan.toml").read_text())
    assert [one.kind for one in plan.faults] == ["proc.pause"]
    assert "1 of 6 faults are enough" in result.output
    again = f"chaos run --target kvstore --engine native --workload register --plan {out}/plan.toml"
    assert again in result.output and "--nodes 5 --clients 9" in result.output


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["nowhere"], "cannot read nowhere"),
        (["RUN", "--seconds", "20"], "--seconds cannot be used with a RUN"),
        (["17", "--repeats", "2"], "--repeats cannot be used with a SEED"),
    ],
)
def test_invalid_arguments_are_refused(words: list[str], text: str, tmp_path: Path) -> None:
    run = str(recorded(tmp_path / "run"))
    result = CliRunner().invoke(
        main, ["shrink", *(run if word == "RUN" else word for word in words)]
    )
    assert result.exit_code == 2
    assert text in result.output and "Traceback" not in result.output


def test_run_without_a_violation_is_not_shrunk(tmp_path: Path) -> None:
    run = recorded(tmp_path / "run")
    write_history(tmp_path / "good.jsonl")
    header = (run / "history.jsonl").read_text().splitlines()[0]
    rest = (tmp_path / "good.jsonl").read_text().splitlines()[1:]
    (run / "history.jsonl").write_text("\n".join([header, *rest]) + "\n")
    result = CliRunner().invoke(main, ["shrink", str(run)])
    assert result.exit_code == 0 and "nothing to shrink" in result.output
