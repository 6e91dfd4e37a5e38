"""Runs one cell as an assertion of a test."""

from __future__ import annotations

import asyncio
import os
import queue
import re
import secrets
import shlex
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

import attrs

from chaos.checkers.verdict import Verdict
from chaos.cluster.cluster import Cluster, ClusterFailed
from chaos.cluster.targets.base import Target
from chaos.history.recorder import Recorder
from chaos.nemesis.packages import PACKAGES
from chaos.nemesis.plan import Plan
from chaos.report.page import REPORT_NAME
from chaos.runner.cell import CellOptions, CellResult, run_cell, run_command
from chaos.testing.arguments import as_name, as_target, cluster_options
from chaos.testing.loop import background_loop, result_of
from chaos.testing.scenario import Scenario
from chaos.workloads.base import WorkloadFailed
from chaos.workloads.error_paths import ANSWER_WITHIN_S, RECOVER_WITHIN_S
from chaos.workloads.registry import find_workload

DEFAULT_FAULTS: Final = "partition+pause+kill"
FAULT_SECONDS_MIN: Final = 4.0
"""A test has only a few faults, so each must outlast an election and the clients' timeouts."""


class CellFailed(AssertionError):
    """The verdict of a cell is "violated" or "inconclusive".

    Attributes:
        result: the cell's result, with all findings.
    """

    def __init__(self, text: str, result: CellResult) -> None:
        super().__init__(text)
        self.result = result


def check_cell(
    target: Target | str | type,
    workload: str | type,
    model: str | type = "",
    *,
    faults: str | Callable[[Scenario], object] = DEFAULT_FAULTS,
    seconds: float = 10.0,
    seed: int | None = None,
    nodes: int = 3,
    proxy: str = "toxid",
    out: Path | str = "runs",
    answer_within_s: float = ANSWER_WITHIN_S,
    recover_within_s: float = RECOVER_WITHIN_S,
) -> CellResult:
    """Run a workload on a new cluster under faults, and fail unless the verdict is "ok".

    Args:
        target: a state machine class, a command line for ``ProgramTarget``, "kvstore", "etcd", or
            any ``Target``.
        workload: the class of a workload, or the name of an included workload.
        model: the class of the model, unless the workload names it or needs none.
        faults: the names of fault packages, joined by "+". Each is injected at least once. Pass ""
            for no faults, or pass a function that injects the faults itself while the clients are
            running.
        seconds: the minimum duration of the load.
        seed: the random seed for the faults and the clients' choices. By default, a seed is chosen
            at random.
        nodes: the number of members.
        proxy: the network proxy to use: "toxid", "toxiproxy" to run ``toxiproxy-server`` from PATH,
            or the path to that program.
        out: each call creates a directory here, for the history, the logs and the report.
        answer_within_s: how long an ``OwnApiWorkload`` waits for the response to a request. One of
            the isolation faults lasts until, for each method, a call to the isolated member has
            been answered or has waited this long.
        recover_within_s: how soon after the faults every member must again answer every method of
            an ``OwnApiWorkload``. 0 disables this check.

    Raises:
        CellFailed: the verdict is not "ok". The message names the violated guarantee and the path
            of the report.
        ClusterFailed: the members did not start.
        TargetUnavailable: the target cannot run here, or does not support the faults.
        WorkloadFailed: the workload has a bug, or received HTTP status 500 before the first fault.
    """
    __tracebackhide__ = True
    if not (answer_within_s > 0 and recover_within_s >= 0):
        raise ValueError("answer_within_s must be above 0, and recover_within_s at least 0")
    seed = secrets.randbelow(2**31) if seed is None else seed
    options = CellOptions(
        target=as_target(target),
        faults=(),
        seconds=seconds,
        seed=seed,
        cluster=cluster_options(nodes, seed, proxy),
        workload=as_name(workload),
        model=as_name(model),
        answer_within_s=answer_within_s,
        recover_within_s=recover_within_s,
    )
    find_workload(options.workload)
    if callable(faults):
        options = attrs.evolve(options, replay=_test_command())
        result = _run_scenario(options, _new_directory(out), faults)
    else:
        names = tuple(re.findall(r"[^+,\s]+", faults))
        plan = _draw_long_faults(options, names) if names else None
        directory = _new_directory(out)
        selection = "--faults ''"
        if plan is not None:
            (directory / "plan.toml").write_text(plan.as_toml(), encoding="utf-8")
            selection = shlex.join(["--plan", str(directory / "plan.toml")])
        options = attrs.evolve(options, faults=names, given_plan=plan)
        options = attrs.evolve(options, replay=run_command(options, selection) or _test_command())
        with background_loop() as loop:
            cell = _run_cell(options, directory)
            result = result_of(asyncio.run_coroutine_threadsafe(cell, loop))
    if result.verdict is not Verdict.OK:
        raise CellFailed(_describe(result, options), result)
    return result


def _draw_long_faults(options: CellOptions, names: tuple[str, ...]) -> Plan:
    """Draw a plan whose faults last at least ``FAULT_SECONDS_MIN``."""
    for name in names:
        if name not in PACKAGES:
            raise ValueError(f"{name!r} is not a package of faults: {', '.join(PACKAGES)}")
    plan = attrs.evolve(options, faults=names).plan()
    faults = [
        attrs.evolve(fault, for_s=max(fault.for_s, FAULT_SECONDS_MIN)) for fault in plan.faults
    ]
    return attrs.evolve(plan, faults=tuple(faults))


def _run_scenario(
    options: CellOptions, directory: Path, function: Callable[[Scenario], object]
) -> CellResult:
    """Run the cell in the background, and the function in this thread, where a test can fail.

    After a conflict of ports the cell starts again, and so the function is called again.
    """
    __tracebackhide__ = True
    attempts: queue.SimpleQueue[tuple[Cluster, Recorder, asyncio.Event] | None]
    attempts = queue.SimpleQueue()

    async def script(cluster: Cluster, recorder: Recorder) -> None:
        finished = asyncio.Event()
        attempts.put((cluster, recorder, finished))
        await finished.wait()

    with background_loop() as loop:
        work = _run_cell(attrs.evolve(options, script=script), directory)
        cell = asyncio.run_coroutine_threadsafe(work, loop)
        cell.add_done_callback(lambda _: attempts.put(None))
        for cluster, recorder, finished in iter(attempts.get, None):
            try:
                with Scenario(cluster, recorder, loop) as scenario:
                    function(scenario)
            except ClusterFailed:
                if not cluster.is_stopped:  # Otherwise the cell has ended, and has the reason.
                    raise
            loop.call_soon_threadsafe(finished.set)
        return result_of(cell)


async def _run_cell(options: CellOptions, directory: Path) -> CellResult:
    """Run the cell. If it ends without a report, the error has the path of the logs."""
    try:
        return await run_cell(options, directory, lambda _: None)
    except (ClusterFailed, WorkloadFailed) as error:
        logs = directory / "logs"
        if logs.exists():
            error.add_note(f"the members' logs: {logs}")
        raise


def _test_id() -> str:
    return os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]


def _test_command() -> str:
    return shlex.join(["pytest", _test_id()]) if _test_id() else ""


def _new_directory(out: Path | str) -> Path:
    name = re.sub(r"\W+", "_", _test_id().rpartition("::")[2])[:40] or "cell"
    Path(out).mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=out)).absolute()


def _describe(result: CellResult, options: CellOptions) -> str:
    report = result.report
    kinds = report.violations or dict.fromkeys(finding.kind for finding in report.findings)
    lines = [f"{result.verdict.label}: {'; '.join(kind.value for kind in kinds)}"]
    lines += report.explanation()
    lines.append(f"report: {result.history_path.with_name(REPORT_NAME)}")
    lines.append(f"seed: {options.seed}")
    if options.replay:
        lines.append(f"repeat: {options.replay}")
    return "\n".join(lines)
