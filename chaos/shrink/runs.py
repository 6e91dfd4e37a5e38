"""Shrinks a run on real processes that violated an invariant.

Such runs are not reproducible: each try starts a new cluster, and one violation in several
repetitions counts. The faults of the plan are removed by delta debugging. Tries are short: the load
ends soon after the last remaining fault, and at the end the idle time between faults is removed.
The time limit includes the last try.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import attrs

from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.verdict import Kind, Verdict
from chaos.cluster.cluster import ClusterFailed, ClusterOptions
from chaos.cluster.process import ProcessFailed
from chaos.cluster.proxies import ProxyServerError
from chaos.history.format import HistoryError
from chaos.history.reader import read_history
from chaos.nemesis.plan import Plan, plan_of
from chaos.report.checks import check_history
from chaos.runner.cell import CellOptions, run_cell
from chaos.runner.origin import recorded_target
from chaos.shrink.ddmin import ddmin
from chaos.shrink.seeds import DoesNotFail
from chaos.workloads.base import WorkloadOptions
from chaos.workloads.error_paths import ANSWER_WITHIN_S, RECOVER_WITHIN_S

RUN_TIME_LIMIT_S: Final = 600.0
REPEATS: Final = 2
SECONDS_MIN: Final = 2.0
AFTER_S: Final = 1.0
"""Duration of the load after the last fault, and longest remaining pause between two faults."""
FIRST_AT_S: Final = 0.5
"""Latest time of the first fault in the final plan."""

Progress = Callable[[str], None]
Attempt = Callable[[CellOptions, Path, float, Progress], frozenset[Kind]]
"""Runs a cell in a directory, within so many seconds; returns the kinds of violations."""


@attrs.frozen(slots=True)
class FailedRun:
    """A run with a violation: its options, its plan, and the kinds of violations."""

    options: CellOptions
    plan: Plan
    kinds: frozenset[Kind]


@attrs.frozen(slots=True)
class ShrunkRun(FailedRun):
    """The shortest run found that fails. It is minimal unless the time limit was reached."""

    history: Path
    tries: int = 0
    seconds: float = 0.0
    is_minimal: bool = False


def failed_run(path: Path) -> FailedRun:
    """Read the options and the violations of a run from its history, or the directory with it.

    Raises:
        HistoryError: there is no history, or it lacks the options of the run.
        TargetUnavailable, WorkloadFailed: the same target or workload cannot be created.
        DoesNotFail: the run has no violation.
    """
    path = path / "history.jsonl" if path.is_dir() else path
    history = read_history(path)
    header = history.header
    try:
        target = recorded_target(header)
        plan = plan_of(header["plan"])
        options = CellOptions(
            target=target,
            faults=(),
            seconds=float(header["seconds"]),
            seed=int(header["seed"]),
            cluster=ClusterOptions(**header["cluster"]),
            workload=header["workload"],
            load=WorkloadOptions(**header["load"]),
            model=header["model"],
            floor=LoadFloor(**header["floor"]),
            given_plan=plan,
            available_within_s=header.get("available_within_s", 0.0),
            answer_within_s=header.get("answer_within_s", ANSWER_WITHIN_S),
            recover_within_s=header.get("recover_within_s", RECOVER_WITHIN_S),
        )
    except (KeyError, TypeError, ValueError) as error:
        raise HistoryError(
            f"{path} lacks the options to repeat the run ({type(error).__name__}: {error}); "
            "use the directory of a cell of chaos run or chaos matrix"
        ) from error
    report = check_history(history)
    if report.verdict is not Verdict.VIOLATED:
        raise DoesNotFail(f"{path}: the verdict is {report.verdict.value}: nothing to shrink")
    return FailedRun(options, plan, frozenset(report.violations))


def attempt(
    options: CellOptions, directory: Path, left_s: float, progress: Progress
) -> frozenset[Kind]:
    """Run a cell; return no violations if it did not run to its end."""

    async def run() -> frozenset[Kind]:
        async with asyncio.timeout(left_s):
            report = (await run_cell(options, directory, progress)).report
            return frozenset(report.violations)

    try:
        return asyncio.run(run())
    except (TimeoutError, ClusterFailed, ProcessFailed, ProxyServerError) as error:
        progress(str(error) or "no time left")
        return frozenset()


def shrink_run(
    run: FailedRun,
    directory: Path,
    *,
    time_limit_s: float = RUN_TIME_LIMIT_S,
    repeats: int = REPEATS,
    progress: Progress = lambda _text: None,
    attempt: Attempt = attempt,
) -> ShrunkRun:
    """Remove the faults without which a run still has one of its violations.

    Each try has up to ``repeats`` runs, made by ``attempt`` below ``directory``, where only the
    best one is kept. At the time limit the best result so far is returned.

    Raises:
        DoesNotFail: the complete plan caused no violation again.
        TargetUnavailable, WorkloadFailed, PlanError: the run is impossible on this machine.
    """
    began = time.monotonic()
    shrinker = _Shrinker(run, directory, began + time_limit_s, repeats, progress, attempt)
    if not shrinker.fails(run.plan) and not shrinker.fails(run.plan, run.options.seconds):
        raise DoesNotFail(
            f"no violation in {shrinker.tries} more runs of the whole plan; give more "
            "--repeats, or --time-limit"
        )
    ddmin(range(len(run.plan.faults)), shrinker.remove)
    shrinker.fails(_without_pauses(shrinker.best.plan))
    return attrs.evolve(
        shrinker.best,
        tries=shrinker.tries,
        seconds=time.monotonic() - began,
        is_minimal=not shrinker.is_late,
    )


@attrs.define
class _Shrinker:
    """Keeps the best run so far. See ``shrink_run`` for the fields."""

    run: FailedRun
    directory: Path
    deadline: float
    repeats: int
    progress: Progress
    attempt: Attempt
    tries: int = 0
    _removed: set[int] = attrs.field(factory=set)
    best: ShrunkRun = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.best = ShrunkRun(self.run.options, self.run.plan, self.run.kinds, self.directory)

    @property
    def is_late(self) -> bool:
        return time.monotonic() >= self.deadline

    def remove(self, positions: Sequence[int]) -> bool:
        """Remove the faults at these positions of the original plan, if it still fails."""
        if not self.fails(self.run.plan.without(self._removed | set(positions))):
            return False
        self._removed.update(positions)
        return True

    def fails(self, plan: Plan, seconds: float | None = None) -> bool:
        """Return whether a plan fails in one of its repetitions; then it becomes the best."""
        if seconds is None:
            seconds = min(self.run.options.seconds, max(SECONDS_MIN, plan.seconds + AFTER_S))
        options = attrs.evolve(self.run.options, given_plan=plan, seconds=seconds)
        for _ in range(self.repeats):
            if self.is_late:
                return False
            self.tries += 1
            if self._fails_once(options, plan, self.directory / f"try-{self.tries:03}"):
                return True
        return False

    def _fails_once(self, options: CellOptions, plan: Plan, directory: Path) -> bool:
        prefix = f"try {self.tries}, {len(plan.faults)} faults"

        def progress(text: str) -> None:
            self.progress(f"{prefix} (best so far {len(self.best.plan.faults)}): {text}")

        kinds = self.attempt(options, directory, self.deadline - time.monotonic(), progress)
        fails = bool(kinds & self.run.kinds)
        obsolete = directory
        if fails:
            obsolete = self.best.history.parent
            self.best = ShrunkRun(options, plan, kinds, directory / "history.jsonl")
        if obsolete.parent == self.directory:  # the first "best" is no try
            shutil.rmtree(obsolete, ignore_errors=True)
        return fails


def _without_pauses(plan: Plan) -> Plan:
    """Shorten the time before the first fault, and between two."""
    faults, moved_s, ends_s = [], 0.0, 0.0
    for number, fault in enumerate(plan.faults):
        gap_s = fault.at_s - ends_s
        moved_s += max(0.0, gap_s - (FIRST_AT_S if number == 0 else AFTER_S))
        ends_s = max(ends_s, fault.at_s + fault.for_s)
        faults.append(attrs.evolve(fault, at_s=round(fault.at_s - moved_s, 3)))
    return attrs.evolve(plan, faults=tuple(faults))
