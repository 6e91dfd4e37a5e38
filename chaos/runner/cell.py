"""Runs one cell: a workload on a new cluster under the faults of a plan, and checks the history."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any, Final

import attrs

from chaos.checkers.achieved import MIN_SHARE
from chaos.checkers.assumptions import LoadFloor
from chaos.checkers.expectations import declaration_of, split_expected
from chaos.checkers.verdict import Kind, Verdict
from chaos.cluster import lossydisk, namespaces
from chaos.cluster.cluster import Cluster, ClusterFailed, ClusterOptions
from chaos.cluster.membership import check_removed_members
from chaos.cluster.observer import observe_members
from chaos.cluster.process import ProcessFailed
from chaos.cluster.proxies import ProxyServerError
from chaos.cluster.targets.base import Api, Feature, Target, TargetUnavailable
from chaos.cluster.targets.machine import SNAPSHOT_COUNT_MAX, next_release_environment
from chaos.history.format import HEAL, Outcome
from chaos.history.reader import read_history
from chaos.history.recorder import Recorder
from chaos.nemesis.availability import AVAILABLE_WITHIN_S, AvailabilityMonitor
from chaos.nemesis.packages import PACKAGES, draw_plan
from chaos.nemesis.plan import Plan, PlannedFault
from chaos.nemesis.rollout import Rollout
from chaos.nemesis.runner import Nemesis
from chaos.report.checks import Report, check_history
from chaos.report.page import write_report
from chaos.runner.origin import Origin, origin_of
from chaos.workloads.base import Setting, Workload, WorkloadFailed, WorkloadOptions, workload_errors
from chaos.workloads.bursts import BurstCallers
from chaos.workloads.error_paths import ANSWER_WITHIN_S, RECOVER_WITHIN_S
from chaos.workloads.modelled import ModelCheck
from chaos.workloads.program import error_paths_of
from chaos.workloads.register import RegisterWorkload
from chaos.workloads.registry import find_workload
from consensus.runtime.concurrency.tasks import cancel_and_wait

ATTEMPTS_MAX: Final = 3
RECOVERY_TIMEOUT_S: Final = 30.0
LIVENESS_TIMEOUT_S: Final = 15.0
"""How long the clients may take to complete operations after the recovery."""

WARM_UP_TIMEOUT_S: Final = 10.0
"""How long the first fault waits for the commands that cause a machine's first snapshot."""

WARM_UP_CALLS: Final = 50

SETTLE_TIME_S: Final = 0.5
"""How long the load continues after the first operations that follow the recovery."""


class NoNamespaces(TargetUnavailable):
    """A cell needs network namespaces, and this process cannot create them."""


@attrs.frozen(slots=True)
class CellOptions:
    """The options for a cell, which is one run of a workload on a new cluster under faults.

    Args:
        target: the server to test.
        faults: the names of fault packages (see ``chaos.nemesis.packages``), which take turns.
            Each is injected at least once. Leave it empty for a control run without faults.
        seconds: minimum duration of the load.
        seed: the random seed for the fault plan and the clients' choices.
        cluster: number of members, their timing, and the proxy server.
        workload: name of an included workload, or "module:Workload".
        load: number and rate of the clients; None for the workload's defaults.
        model: "module:Model" of a workload that is checked with a model.
        floor: minimum load of a valid cell; None for the workload's default.
        replay: the command line that reproduces this cell, to show in the report.
        given_plan: a fault plan to run in full, instead of generating one from ``faults`` and
            ``seed``.
        min_share: the cell is inconclusive if it achieves less than this fraction of the requested
            load and faults.
        available_within_s: how quickly members must serve requests during and after a fault. 0
            disables this check.
        script: a function that injects the faults, instead of a plan. ``check_cell`` uses it to run
            a scenario.
        tested_before: the methods that had a result in an earlier cell of the same run.
        answer_within_s: how long an ``OwnApiWorkload`` waits for the response to a request. One of
            the isolation faults lasts until, for each method, a call to the isolated member has
            been answered or has waited this long.
        recover_within_s: how soon after the faults every member must again answer every method of
            an ``OwnApiWorkload``. 0 disables this check.
    """

    target: Target
    faults: tuple[str, ...]
    seconds: float
    seed: int
    cluster: ClusterOptions = attrs.field(factory=ClusterOptions)
    workload: str = RegisterWorkload.name
    load: WorkloadOptions | None = None
    model: str = ""
    floor: LoadFloor | None = None
    replay: str = ""
    given_plan: Plan | None = None
    min_share: float = 0.0
    available_within_s: float = AVAILABLE_WITHIN_S
    script: Callable[[Cluster, Recorder], Awaitable[None]] | None = None
    tested_before: frozenset[str] = frozenset()
    answer_within_s: float = ANSWER_WITHIN_S
    recover_within_s: float = RECOVER_WITHIN_S
    origin: Origin = attrs.field(init=False, eq=False)
    """What another process needs to test the same program."""

    @origin.default
    def _origin(self) -> Origin:
        is_scripted = self.script is not None
        return origin_of(self.target, self.workload, self.model, is_scripted=is_scripted)

    @property
    def name(self) -> str:
        """The names in ``faults`` joined by "+", or else "scenario", "plan" or "control"."""
        if self.script is not None:
            return "scenario"
        if self.given_plan is not None:
            return "plan"
        return "+".join(self.faults) or "control"

    @property
    def is_control(self) -> bool:
        """Whether the cell runs without faults."""
        return not self.faults and self.given_plan is None and self.script is None

    def plan(self) -> Plan:
        """Return the plan of faults.

        Raises:
            TargetUnavailable: the target or this host is missing a feature, which the message
                names.
        """
        if self.script is not None and next_release_environment(self.target):
            raise TargetUnavailable("next_release needs packages of faults, not a function")
        lacking = frozenset(Feature) - self.target.provides
        if self.cluster.proxy_program is None:
            lacking -= {Feature.TOXID}
        if self.given_plan is not None:
            wanted = self.given_plan.wants
        else:
            wanted = frozenset[Feature]().union(*(PACKAGES[name].wants for name in self.faults))
        no_disks = lossydisk.unavailable_reason() if Feature.LOSSY_DISK in wanted else ""
        if not no_disks:
            lacking -= {Feature.LOSSY_DISK}
        plan = self.given_plan or draw_plan(self.faults, self.seconds, self.seed, lacking)
        omitted = [
            name
            for name in (() if self.given_plan else self.faults)
            if not draw_plan([name], 0, self.seed, lacking).faults
        ]
        needed = plan.wants.union(
            find_workload(self.workload).wants, *(PACKAGES[name].wants for name in omitted)
        )
        missing = needed & lacking
        if missing:
            names = ", and ".join(sorted(feature.value for feature in missing))
            reason = f" ({no_disks})" if Feature.LOSSY_DISK in missing else ""
            subject = "+".join(omitted) or self.name
            raise TargetUnavailable(f"{subject} on {self.target.name} needs {names}{reason}")
        if Feature.SLOW_COMMANDS in needed and not find_workload(self.workload)._can_burst:
            raise TargetUnavailable(
                f"the workload {self.workload} cannot make the thousands of concurrent calls of a "
                "burst; choose another --workload"
            )
        declared = declaration_of(self.target.engine)
        if declared and not declared.replicated and any(map(_affects_peer_links, plan.faults)):
            raise TargetUnavailable(
                f"{self.name} needs connections between the members, but "
                f"{self.target.engine} declares replicated=False"
            )
        if Feature.HOSTS in needed:
            _check_hosts(self.name, plan)
        return plan


def _affects_peer_links(fault: PlannedFault) -> bool:
    return fault.kind.startswith("net.") and "clients" not in fault.options.values()


def _check_api(options: CellOptions) -> None:
    target = options.target
    needed = find_workload(options.workload).api
    if needed is Api.OWN and target.api is not Api.OWN and not target.has_api_port:
        raise WorkloadFailed(
            f"the workload {options.workload} calls a program's own API, so it needs "
            "a --command with {port}, or a --target module:Target"
        )
    if needed not in (Api.OWN, target.api):
        raise WorkloadFailed(
            f"the workload {options.workload} needs a {needed.value} server, but "
            f"{target.name} has the API {target.api.value!r}; choose another --workload"
        )


def _check_workload(options: CellOptions) -> None:
    """Find the mistakes that need no run."""
    kind = find_workload(options.workload)
    if missing := sorted(kind.__abstractmethods__):
        raise WorkloadFailed(f"the workload {options.workload} must define {', '.join(missing)}")
    with workload_errors():
        for check in kind.checks():
            if isinstance(check, ModelCheck):
                check.load(options.model)


def _check_hosts(name: str, plan: Plan) -> None:
    for fault in plan.faults:
        if _affects_peer_links(fault):
            raise TargetUnavailable(
                f"{name}: {fault.kind} needs proxies between the members, but with faults of "
                "hosts and DNS they connect directly; use separate cells, or host.partition"
            )
    if reason := namespaces.unavailable_reason():
        raise NoNamespaces(f"{name} needs network namespaces ({reason})")


def run_command(options: CellOptions, faults: str) -> str:
    """Return the command that repeats a cell, or "" if no command can.

    Args:
        faults: options that select the faults: ``--faults NAMES`` or ``--plan FILE``.
    """
    origin = options.origin
    if origin.obstacle:
        return ""
    target = f"--target {origin.target}" if origin.target else options.target.run_options
    load = options.load or find_workload(options.workload).defaults
    model = f"--model {options.model} " if options.model else ""
    share = "" if options.min_share == MIN_SHARE else f" --min-share {options.min_share:g}"
    limits = (
        ("--available-within", options.available_within_s, AVAILABLE_WITHIN_S),
        ("--answer-within", options.answer_within_s, ANSWER_WITHIN_S),
        ("--recover-within", options.recover_within_s, RECOVER_WITHIN_S),
    )
    limit = "".join(f" {flag} {value:g}" for flag, value, default in limits if value != default)
    proxy = "toxid" if options.cluster.proxy_program is None else "toxiproxy"
    return (
        f"{origin.shell_prefix}chaos run {target} --workload {options.workload} {model}{faults} "
        f"--seconds {options.seconds:g} --seed {options.seed} --nodes {options.cluster.nodes} "
        f"--clients {load.clients} --rate {load.rate:g} --proxy {proxy}{share}{limit}"
    )


@attrs.frozen(slots=True)
class CellResult:
    """The result of one cell.

    ``operations`` counts the operations by outcome. Expected and unexpected violations are counted
    by kind.

    Args:
        name: the cell's ``CellOptions.name``.
        report: the results of all checkers.
        history_path: the history file, which ``read_history`` reads.
        seconds: duration of the whole cell, including the start of the cluster and the checks.
        expected: the violations that a lost write can explain, if the cell included a fault that
            the engine does not claim to survive.
        unexpected: all other violations.
    """

    name: str
    report: Report
    history_path: Path
    seconds: float
    operations: dict[str, int]
    expected: dict[Kind, int]
    unexpected: dict[Kind, int]

    @property
    def verdict(self) -> Verdict:
        """The verdict of ``report``. It is ``VIOLATED`` even if all violations were expected."""
        return self.report.verdict

    def as_json(self) -> dict[str, Any]:
        """Return the fields of ``Report.as_json`` and those of this result, as JSON values."""
        return {
            "cell": self.name,
            **self.report.as_json(),
            "operations": self.operations,
            "seconds": round(self.seconds, 3),
            "expected": {kind.value: count for kind, count in self.expected.items()},
            "unexpected": {kind.value: count for kind, count in self.unexpected.items()},
            "history": str(self.history_path),
        }


Progress = Callable[[str], None]
"""Called with a description of the current step."""


async def run_cell(options: CellOptions, directory: Path, progress: Progress) -> CellResult:
    """Run one cell (a workload on a new cluster under faults), and check its history.

    Args:
        directory: where to store the history, the logs and the members' data. The data is deleted
            afterwards unless there is a violation.

    Raises:
        ClusterFailed, ProcessFailed, ProxyServerError, TargetUnavailable: the cluster did not start
            or recover, or is missing a feature that the plan needs.
        WorkloadFailed: there is no such workload, or it does not fit the target.
    """
    began = time.monotonic()
    path = directory / "history.jsonl"
    if path.exists() or (directory / "data").exists():
        raise ClusterFailed(f"{directory} already holds a run; choose another directory")
    _check_api(options)
    _check_workload(options)
    plan = options.plan()
    cluster, outcomes = await _record_with_retries(options, plan, path, progress)
    progress("checking")
    report = await asyncio.to_thread(lambda: check_history(read_history(path)))
    await asyncio.to_thread(write_report, path, report)
    if report.verdict is not Verdict.VIOLATED:
        cluster.remove_data()
    split = split_expected(options.target.engine, plan.must_survive, report.violations)
    seconds = time.monotonic() - began
    return CellResult(options.name, report, path, seconds, outcomes, *split)


async def _record_with_retries(
    options: CellOptions, plan: Plan, path: Path, progress: Progress
) -> tuple[Cluster, dict[str, int]]:
    """Record a history; start again with other ports if another program took one."""
    uses_own_api = find_workload(options.workload).api is Api.OWN
    for attempt in range(1, ATTEMPTS_MAX + 1):
        cluster = Cluster(
            options.target, path.parent, options.cluster, plan.wants, plan.newcomers, uses_own_api
        )
        try:
            outcomes = await _record(cluster, options, plan, path, progress)
            if not cluster.port_conflicts:
                return cluster, outcomes
        except ClusterFailed, ProcessFailed, ProxyServerError, WorkloadFailed:
            if not cluster.port_conflicts:
                raise
        conflict = f"another program listens on {', '.join(cluster.port_conflicts)}"
        progress(conflict)
        cluster.remove_data()
        for kept in (path, path.with_name("logs")):
            with suppress(FileNotFoundError):
                kept.rename(f"{kept}.port-conflict-{attempt}")
    raise ClusterFailed(f"port conflicts in {ATTEMPTS_MAX} attempts; in the last one, {conflict}")


async def _record(
    cluster: Cluster, options: CellOptions, plan: Plan, path: Path, progress: Progress
) -> dict[str, int]:
    """Run the cluster and write the history; return the number of operations by outcome."""
    kind = find_workload(options.workload)
    load = options.load or kind.defaults
    progress(f"starting {options.cluster.nodes} members")
    async with cluster:
        with workload_errors():
            prepared = await kind.prepare(cluster.direct_addresses)
        header = {
            "target": options.target.name,
            "target_version": options.target.version(),
            "target_settings": options.target.settings,
            "target_api": options.target.api.value,
            "origin": attrs.asdict(options.origin),
            "available_within_s": options.available_within_s,
            "answer_within_s": options.answer_within_s,
            "recover_within_s": options.recover_within_s,
            "engine": options.target.engine,
            "machine": options.target.machine,
            "proxies": "toxid" if cluster.is_toxid else "toxiproxy",
            "seed": options.seed,
            "seconds": options.seconds,
            "faults": list(options.faults),
            "faults_expected": not options.is_control,
            "plan": plan.as_json(),
            "cluster": attrs.asdict(options.cluster),
            "workload": options.workload,
            "load": attrs.asdict(load),
            "model": options.model,
            "floor": attrs.asdict(options.floor or kind.floor),
            "min_share": options.min_share,
            "tested_before": sorted(options.tested_before),
            "replay": options.replay,
            "peers": cluster.peer_urls,
            **prepared,
        }
        with Recorder(path, header) as recorder:
            setting = Setting(
                cluster.client_addresses,
                cluster.direct_addresses,
                recorder,
                Random(f"{options.seed}/workload"),
                load,
                header,
            )
            with workload_errors():
                workload = kind(setting)
            monitor = None
            if plan.faults and options.available_within_s:
                monitor = AvailabilityMonitor(cluster, recorder, options.available_within_s)
            try:
                if monitor is not None:
                    await monitor.start()
                await _guarded(workload.setup)
                await _run_load(cluster, workload, options, plan, progress, monitor)
                progress("reading the data of all members")
                await _guarded(workload.collect)
            finally:
                await workload.close()
                if monitor is not None:
                    await monitor.close()
            outcomes = {outcome.value: n for outcome, n in recorder.outcomes.items()}
            recorder.close({"outcomes": outcomes})
    return outcomes


async def _guarded(step: Callable[[], Awaitable[None]]) -> None:
    with workload_errors():
        await step()


async def _run_load(
    cluster: Cluster,
    workload: Workload[Any],
    options: CellOptions,
    plan: Plan,
    progress: Progress,
    monitor: AvailabilityMonitor | None,
) -> None:
    """Run the clients, inject the faults, and wait for the recovery."""
    recorder = workload.setting.recorder
    environment = next_release_environment(options.target)
    rollout = Rollout(cluster, recorder, environment, options.seed) if environment else None
    complete = options.given_plan is not None or rollout is not None
    paths = error_paths_of(workload)
    callers = BurstCallers(workload)
    seconds = None if complete else options.seconds
    turns = len(options.faults)
    nemesis = Nemesis(cluster, plan, recorder, seconds, monitor, paths, rollout, callers, turns)
    clients = asyncio.create_task(_guarded(workload.run))
    observer = asyncio.create_task(observe_members(cluster, recorder))
    tasks: list[asyncio.Future[Any]] = [clients, observer]
    try:
        if (plan.faults or rollout) and options.target.api is Api.MACHINE:
            # Without a snapshot, a restart would not test how the machine restores its state.
            await _continue_until(
                lambda: recorder.writes > SNAPSHOT_COUNT_MAX, clients, WARM_UP_TIMEOUT_S
            )
        if paths is not None and not options.is_control:
            # The methods are known only from the calls that the workload has drawn.
            await _continue_until(
                lambda: sum(recorder.outcomes.values()) > WARM_UP_CALLS, clients, WARM_UP_TIMEOUT_S
            )
            await _continue_during(paths.warm_up(cluster.members, WARM_UP_TIMEOUT_S), clients)
        script = options.script
        faults = asyncio.ensure_future(script(cluster, recorder) if script else nemesis.run())
        tasks.append(faults)
        ends = time.monotonic() + max(options.seconds, plan.seconds if complete else 0.0)
        while time.monotonic() < ends or not faults.done():
            await asyncio.wait({clients, faults}, timeout=0.25)
            if clients.done():
                await clients
            counts = " ".join(f"{o.value} {n}" for o, n in recorder.outcomes.items())
            active = " and ".join(fault.label for fault in nemesis.active) or "no fault"
            progress(f"{max(0.0, ends - time.monotonic()):4.1f} s left, {active}: {counts}")
            if faults.done() and time.monotonic() < ends:
                await asyncio.sleep(min(0.25, ends - time.monotonic()))
        await faults
        progress("waiting until every member serves")
        all_serve = await _recover(cluster, recorder)
        if paths is not None and all_serve and not options.is_control:
            progress("waiting until every member answers each method")
            await _continue_during(paths.check_recovery(cluster.members, "the last fault"), clients)
        await _continue_during(callers.finish(), clients)
        await _wait_for_progress(workload, clients)
        await check_removed_members(cluster, recorder)
        await asyncio.sleep(SETTLE_TIME_S)
        # A fault may have hit the only calls of a rare method.
        await _continue_until(lambda: not workload.untested_methods(), clients, LIVENESS_TIMEOUT_S)
        workload.stop()
        await clients
        await _guarded(workload.final_reads)
    finally:
        workload.stop()  # a user's client may drop its cancellation
        await cancel_and_wait(*tasks)
        await callers.close()


async def _recover(cluster: Cluster, recorder: Recorder) -> bool:
    """End all faults. Record and return whether all members serve again."""
    await cluster.recover()
    began = time.monotonic()
    try:
        await cluster.wait_serving(RECOVERY_TIMEOUT_S)
    except (ClusterFailed, ProcessFailed) as error:
        recorder.fault(HEAL, "end", cluster.members, str(error), effective=False)
        return False
    took_s = time.monotonic() - began
    recorder.fault(HEAL, "end", cluster.members, f"all serve after {took_s:.2f} s")
    return True


async def _wait_for_progress(workload: Workload[Any], clients: asyncio.Task[None]) -> None:
    """Wait until an operation that started after the recovery succeeded, or the time is over.

    Each client can have one operation that started before.
    """
    outcomes = workload.setting.recorder.outcomes
    enough = outcomes[Outcome.OK] + workload.options.clients + 1
    await _continue_until(lambda: outcomes[Outcome.OK] >= enough, clients, LIVENESS_TIMEOUT_S)


async def _continue_during(wait: Awaitable[None], clients: asyncio.Task[None]) -> None:
    """Let the clients work until a wait ends. If they fail before, raise their error."""
    waiting = asyncio.ensure_future(wait)
    try:
        done, _ = await asyncio.wait({waiting, clients}, return_when=asyncio.FIRST_COMPLETED)
        await done.pop()
    finally:
        await cancel_and_wait(waiting)


async def _continue_until(
    condition: Callable[[], bool], clients: asyncio.Task[None], timeout_s: float
) -> None:
    """Let the clients work until a condition holds, they fail, or the time is over."""
    deadline = time.monotonic() + timeout_s
    while not condition() and time.monotonic() < deadline and not clients.done():
        await asyncio.wait({clients}, timeout=0.05)
