"""Scenarios: how a known defect is provoked, which findings prove it, and the results."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final

import attrs

from chaos.checkers.verdict import CheckResult, Kind, Verdict, worst
from chaos.cluster.cluster import Cluster, ClusterOptions
from chaos.cluster.observer import observe_members
from chaos.cluster.targets.base import Target
from chaos.history.format import History, Operation, Outcome
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from chaos.report.checks import Report
from chaos.report.page import write_report
from consensus.runtime.concurrency.tasks import cancel_and_wait

WAIT_TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.02
FIRST_PROCESS: Final = 1000
"""``new_process`` returns greater numbers; scenarios choose smaller ones themselves."""

Progress = Callable[[str], None]


class Refused(Exception):
    """An operation was certainly not applied."""


@attrs.frozen(slots=True, kw_only=True)
class Scenario:
    """A known defect, and how it is provoked.

    Args:
        defect: one sentence, with where the defect is reported.
        finds: the defect is found if any finding has one of these kinds.
        rounds: number of attempts, each with a new cluster, until the defect is found.
        workload: selects the checks of ``chaos check``.
        control: returns a system without the defect that supports the same operations.
    """

    name: str
    system: str
    defect: str
    provoke: Callable[[ScenarioRun], Awaitable[None]]
    checks: tuple[Callable[[History], CheckResult], ...]
    finds: frozenset[Kind]
    target: Callable[[], Target]
    nodes: int = 3
    rounds: int = 1
    workload: str
    control: Callable[[], Target] | None = None


@attrs.frozen(slots=True)
class ScenarioResult:
    """The result of a scenario, or of the same on its control, where nothing may be found.

    ``evidence`` is the first finding that proves the defect, or says why there is none. The verdict
    and the history are those of the last round; the verdict is ``unknown`` if that did not end in
    time.
    """

    scenario: Scenario
    target: str
    found: bool
    verdict: Verdict
    seconds: float
    rounds: int
    evidence: str
    history: Path
    control: ScenarioResult | None = None

    def as_json(self) -> dict[str, Any]:
        return {
            "name": self.scenario.name,
            "system": self.scenario.system,
            "defect": self.scenario.defect,
            "target": self.target,
            "found": self.found,
            "verdict": self.verdict.value,
            "seconds": round(self.seconds, 1),
            "rounds": self.rounds,
            "evidence": self.evidence,
            "history": str(self.history),
            "control": self.control and self.control.as_json(),
        }


@attrs.define
class ScenarioRun:
    """A running cluster and its history, for ``Scenario.provoke``."""

    cluster: Cluster
    recorder: Recorder
    progress: Progress
    _processes: int = FIRST_PROCESS
    _cleanups: list[Callable[[], Awaitable[None]]] = attrs.field(factory=list)

    def new_process(self) -> int:
        """Return an unused process number, for a client whose last operation is still open."""
        self._processes += 1
        return self._processes

    @contextmanager
    def operation(
        self,
        process: int,
        f: str,
        key: str = "",
        *,
        node: str,
        value: str | None = None,
        input: Any = None,
    ) -> Iterator[Operation]:
        """Record one operation, which is made inside the block.

        The block stores the response in the operation. ``Refused`` means that the operation failed,
        any other exception that its outcome is unknown. Neither is raised again.
        """
        operation = self.recorder.invoke(process, f, key, value, None, input)
        operation.node = node
        outcome = Outcome.OK
        try:
            yield operation
        except Exception as error:
            operation.error = f"{type(error).__name__}: {error}"
            outcome = Outcome.FAIL if isinstance(error, Refused) else Outcome.UNKNOWN
        self.recorder.complete(operation, outcome)

    async def wait_until(
        self, condition: Callable[[], bool], description: str, timeout_s: float = WAIT_TIMEOUT_S
    ) -> bool:
        """Wait for a condition; return whether it became true in time."""
        deadline = time.monotonic() + timeout_s
        while not condition():
            if time.monotonic() > deadline:
                self.progress(f"not within {timeout_s:g} s: {description}")
                return False
            await asyncio.sleep(POLL_S)
        return True

    def add_cleanup(self, cleanup: Callable[[], Awaitable[None]]) -> None:
        self._cleanups.append(cleanup)

    async def close(self) -> None:
        """Call all cleanup functions, the last one first."""
        while self._cleanups:
            await self._cleanups.pop()()


async def run_scenario(
    scenario: Scenario,
    target: Target,
    directory: Path,
    progress: Progress,
    time_limit_s: float,
    *,
    is_control: bool = False,
) -> ScenarioResult:
    """Run a scenario until its defect is found, its rounds are over, or the time limit is reached.

    On a control there is one round, and any finding counts.

    Raises:
        ClusterFailed, ProcessFailed, ProxyServerError: the cluster could not be started.
    """
    began = time.monotonic()
    found, verdict, evidence, number = False, Verdict.UNKNOWN, "", 0
    while number < (1 if is_control else scenario.rounds) and not found:
        number += 1
        path = directory / f"round-{number}" / "history.jsonl"
        left_s = max(1.0, time_limit_s - (time.monotonic() - began))
        try:
            async with asyncio.timeout(left_s):
                await _record(scenario, target, path, progress, number)
        except TimeoutError:
            verdict, evidence = Verdict.UNKNOWN, f"did not end within {time_limit_s:g} s"
            break
        report = await asyncio.to_thread(_check, scenario, path)
        verdict = report.verdict
        expected = [each for each in report.findings if is_control or each.kind in scenario.finds]
        found = verdict is Verdict.VIOLATED and bool(expected)
        evidence = next((each.text for each in (*expected, *report.findings)), "")
        progress(f"round {number}: {'found' if found else 'not found'}")
    name = f"{target.name} on {target.engine}"
    seconds = time.monotonic() - began
    return ScenarioResult(scenario, name, found, verdict, seconds, number, evidence, path)


def _check(scenario: Scenario, path: Path) -> Report:
    history = read_history(path)
    results = tuple(check(history) for check in scenario.checks)
    report = Report(worst(result.verdict for result in results), results)
    write_report(path, report)
    return report


async def _record(
    scenario: Scenario, target: Target, path: Path, progress: Progress, round: int
) -> None:
    options = ClusterOptions(nodes=scenario.nodes, seed=round, snapshot_count=200)
    cluster = Cluster(target, path.parent, options)
    progress(f"round {round}: starting {scenario.nodes} members")
    header = {
        "target": target.name,
        "target_version": target.version(),
        "engine": target.engine,
        "proxies": "toxid",
        "seed": round,
        "faults": [scenario.name],
        "cluster": attrs.asdict(options),
        "workload": scenario.workload,
        "floor": {"ok_per_s": 0.0, "writes": 0, "reads": 0},
        "base_revision": 1,
        "replay": f"chaos calibrate {scenario.system} --only {scenario.name}",
    }
    async with cluster:
        with Recorder(path, header) as recorder:
            run = ScenarioRun(cluster, recorder, progress)
            observing = asyncio.create_task(observe_members(cluster, recorder))
            try:
                await scenario.provoke(run)
            finally:
                await cancel_and_wait(observing)
                await run.close()
            recorder.close({"outcomes": {o.value: n for o, n in recorder.outcomes.items()}})
    cluster.remove_data()


def select(scenarios: Sequence[Scenario], names: Sequence[str]) -> list[Scenario]:
    """Return the scenarios with these names, or all; raise ValueError for an unknown name."""
    by_name = {scenario.name: scenario for scenario in scenarios}
    for name in names:
        if name not in by_name:
            raise ValueError(f"{name!r} is not a scenario; there are {', '.join(by_name)}")
    return [by_name[name] for name in names] if names else list(scenarios)
