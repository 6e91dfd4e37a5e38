"""``chaos run``: run test cells on a cluster; ``chaos check``: check a recorded history again."""

from __future__ import annotations

import asyncio
import json
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NoReturn

import attrs
import click

from chaos.checkers.achieved import MIN_SHARE
from chaos.checkers.verdict import Kind, Verdict, worst
from chaos.cluster.cluster import ClusterFailed, ClusterOptions
from chaos.cluster.process import ProcessFailed
from chaos.cluster.proxies import ProxyServerError
from chaos.cluster.proxyserver import TOXIPROXY_PROGRAM, find_toxiproxy
from chaos.cluster.targets import TARGETS, target_of
from chaos.cluster.targets.base import Api, Target, TargetUnavailable
from chaos.history.format import HistoryError
from chaos.history.reader import read_history
from chaos.mistakes import describe_error
from chaos.nemesis.availability import AVAILABLE_WITHIN_S
from chaos.nemesis.packages import PACKAGES
from chaos.nemesis.plan import PlanError, read_plan
from chaos.report.checks import check_history
from chaos.runner.cell import CellOptions, CellResult, NoNamespaces, run_cell, run_command
from chaos.runner.console import Console
from chaos.runner.origin import load_target
from chaos.workloads.base import Workload, WorkloadFailed
from chaos.workloads.error_paths import ANSWER_WITHIN_S, RECOVER_WITHIN_S
from chaos.workloads.open_requests import enlarge_thread_pool
from chaos.workloads.registry import WORKLOADS, find_workload

EXIT_CODES: Final = {Verdict.OK: 0, Verdict.VIOLATED: 1, Verdict.UNKNOWN: 2, Verdict.INVALID: 2}
CONTROL_SECONDS_MAX: Final = 5.0
NODES_MAX: Final = 9
ENGINES: Final = ("native", "pysyncobj")

_PACKAGE_NAMES: Final = ", ".join(PACKAGES)


def _parse_faults(text: str) -> list[tuple[str, ...]]:
    cells = []
    for cell in filter(None, text.split(",")):
        names = tuple(name.strip() for name in cell.split("+"))
        for name in names:
            if name not in PACKAGES:
                raise click.BadParameter(
                    f"{name!r} is not a package of faults; there are {_PACKAGE_NAMES}. A comma "
                    "separates cells; a plus alternates packages in one cell.",
                    param_hint="--faults",
                )
        cells.append(names)
    return cells


@contextmanager
def _errors_of(option: str) -> Iterator[None]:
    """Report errors as errors of a command-line option."""
    try:
        yield
    except (WorkloadFailed, PlanError, TargetUnavailable) as error:
        raise click.BadParameter(str(error), param_hint=option) from error


def _refuse_beside(option: str, *others: str) -> None:
    context = click.get_current_context()
    for name in others:
        if context.get_parameter_source(name) is not click.core.ParameterSource.DEFAULT:
            flag = name.replace("_", "-")
            raise click.UsageError(f"{option} decides what the members are; remove --{flag}")


def _find_target(
    name: str, engine: str, workload: type[Workload[Any]], machine: str, **settings: Any
) -> Target:
    """Return the user's target, a served state machine if the workload needs one, or a server."""
    if ":" in name:
        _refuse_beside(
            "--target",
            "command",
            "engine",
            "machine",
            "replica",
            "workers",
            "program",
            "next_release",
        )
        with _errors_of("--target"):
            return load_target(name)
    if name not in TARGETS:
        raise click.BadParameter(
            f"{name!r} is not one of {', '.join(TARGETS)}, or module:Target", param_hint="--target"
        )
    if engine not in ENGINES and ":" not in engine:
        raise click.BadParameter(
            f"{engine!r} is not one of {', '.join(ENGINES)}, or module:Name", param_hint="--engine"
        )
    if settings["command"]:
        _refuse_beside("--command", "target", "machine", "next_release")
    elif workload.api is Api.MACHINE:
        machine = machine or workload.machine
        if not machine:
            raise click.BadParameter(
                f"the workload {workload.name} needs one: --machine module:Machine",
                param_hint="--machine",
            )
    elif machine and workload.api is Api.KV:
        raise click.BadParameter(
            f"the workload {workload.name} uses etcd's API, not a state machine; give a "
            "--workload for the machine (`pydoc chaos.api` describes how to write one)",
            param_hint="--machine",
        )
    try:
        return target_of(name, engine, machine, **settings)
    except TargetUnavailable as error:
        raise click.UsageError(str(error)) from error


def _proxy_program(choice: str) -> str | None:
    if choice == "toxid":
        return None
    found = find_toxiproxy()
    if found is None and choice == "toxiproxy":
        raise click.BadParameter(
            f"{TOXIPROXY_PROGRAM} is not on PATH; use --proxy toxid", param_hint="--proxy"
        )
    return found


@click.command()
@click.option(
    "--target",
    default="kvstore",
    help="The system to test: kvstore, etcd, or module:Target for your own.",
)
@click.option(
    "--command",
    default="",
    show_default=False,
    help="Test your own program that embeds a Replica, started with this command line. "
    "Placeholders: {name}, {address}, {members}, {named_members}, {directory}, and {port} for "
    "the program's own API.",
)
@click.option(
    "--engine",
    default="native",
    help="Replication engine for kvstore or --machine: native, pysyncobj or module:Name.",
)
@click.option(
    "--workers",
    type=click.IntRange(0, 16),
    default=0,
    help="Number of worker processes per kvstore member.",
)
@click.option(
    "--program",
    default="",
    show_default=False,
    help="Test another installation of kvstore, started with this command.",
)
@click.option(
    "--workload",
    default="register",
    help=f"What the clients do: {', '.join(WORKLOADS)}; or module:Workload for your own.",
)
@click.option(
    "--machine",
    default="",
    show_default=False,
    help="State machine to serve and test: module:Machine.",
)
@click.option(
    "--next-release",
    default="",
    show_default=False,
    metavar="DIRECTORY",
    help="Directory with the next release of the state machine's module. Each cell deploys it by "
    "a rolling restart while faults are injected.",
)
@click.option(
    "--replica", is_flag=True, help="Host the state machine with Replica instead of raftyard serve."
)
@click.option(
    "--checking/--no-checking",
    default=True,
    help="With --replica or --command: report calls that break the rules of replication.",
)
@click.option(
    "--model",
    default="",
    show_default=False,
    help="Model that defines the state machine's correct behaviour: module:Model.",
)
@click.option(
    "--faults",
    default="kill,pause,partition",
    help=f"Fault packages: {_PACKAGE_NAMES}. Each gets its own test run, called a cell. Join "
    "packages with + to alternate them in one cell. A control cell without faults always runs "
    "first.",
)
@click.option(
    "--plan",
    "plan_path",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Run the fault plan in this file (see chaos plan) instead of --faults.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(min=2, max=3600),
    default=10.0,
    help="Duration of the load in each cell. It is extended until each package has been injected.",
)
@click.option("--seed", type=int, help="Random seed [default: random].")
@click.option("--nodes", type=click.IntRange(3, NODES_MAX), default=3)
@click.option(
    "--clients",
    type=click.IntRange(1, 100),
    help="Number of clients [default: set by the workload].",
)
@click.option(
    "--rate",
    type=click.FloatRange(min=10),
    help="Maximum operations per second across all clients [default: set by the workload].",
)
@click.option(
    "--min-share",
    type=click.FloatRange(0, 1),
    default=MIN_SHARE,
    help="A cell is inconclusive if it achieves less than this fraction of the requested load "
    "and faults.",
)
@click.option(
    "--available-within",
    type=click.FloatRange(min=0),
    default=AVAILABLE_WITHIN_S,
    metavar="SECONDS",
    help="How soon members must serve requests during and after a fault; 0 disables the check.",
)
@click.option(
    "--answer-within",
    type=click.FloatRange(min=0, min_open=True),
    default=ANSWER_WITHIN_S,
    metavar="SECONDS",
    help="How long to wait for a response from your program's own API. One network isolation is "
    "held for that long.",
)
@click.option(
    "--recover-within",
    type=click.FloatRange(min=0),
    default=RECOVER_WITHIN_S,
    metavar="SECONDS",
    help="How soon your program's own API must answer after the faults end; 0 disables the check.",
)
@click.option(
    "--proxy",
    type=click.Choice(["auto", "toxid", "toxiproxy"]),
    default="toxid",
    help="Proxy server for all network links; auto uses toxiproxy-server if it is on PATH.",
)
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for histories and logs [default: runs/DATE-TIME].",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def run(
    target: str,
    command: str,
    engine: str,
    workers: int,
    program: str,
    workload: str,
    machine: str,
    next_release: str,
    replica: bool,
    checking: bool,
    model: str,
    faults: str,
    plan_path: Path | None,
    seconds: float,
    seed: int | None,
    nodes: int,
    clients: int | None,
    rate: float | None,
    min_share: float,
    available_within: float,
    answer_within: float,
    recover_within: float,
    proxy: str,
    out: Path | None,
    as_json: bool,
) -> None:
    """Run a workload on real processes, inject faults, and check the recorded history.

    \b
    Examples:
      chaos run --target etcd --faults kill --seconds 10
      chaos run --faults kill,kill-all,partition+pause --seed 7
      chaos plan --seed 7 --faults storm > plan.toml && chaos run --plan plan.toml
      chaos run --machine app:Machine --model app:Model --workload app:Clients
    """
    seed = secrets.randbelow(2**31) if seed is None else seed
    with _errors_of("--workload"):
        kind = find_workload(workload)
    chosen = _find_target(
        target,
        engine,
        kind,
        machine,
        workers=workers,
        program=program,
        replica=replica,
        checking=checking,
        command=command,
        next_release=next_release,
    )
    try:
        chosen.check()
    except TargetUnavailable as error:
        _fail(str(error), as_json)
    load = attrs.evolve(
        kind.defaults,
        clients=kind.defaults.clients if clients is None else clients,
        rate=kind.defaults.rate if rate is None else rate,
    )
    given_plan = None
    with _errors_of("--plan"):
        if plan_path is not None:
            given_plan = read_plan(plan_path)
            if not given_plan.faults:
                raise PlanError(f"{plan_path} has no [[fault]]")
    packages: list[tuple[str, ...]] = [(), *([] if given_plan else _parse_faults(faults))]
    cluster = ClusterOptions(nodes=nodes, seed=seed, proxy_program=_proxy_program(proxy))
    out = out or Path("runs") / f"{datetime.now():%Y%m%d-%H%M%S}"
    cell = CellOptions(
        chosen,
        (),
        seconds,
        seed,
        cluster,
        workload,
        load,
        model,
        min_share=min_share,
        available_within_s=available_within,
        answer_within_s=answer_within,
        recover_within_s=recover_within,
    )
    cells = [
        attrs.evolve(
            cell,
            faults=names,
            seconds=seconds if names else min(seconds, CONTROL_SECONDS_MAX),
            replay=run_command(cell, f"--faults '{'+'.join(names)}'"),
        )
        for names in packages
    ]
    replay = run_command(cell, f"--plan {plan_path}" if given_plan else f"--faults '{faults}'")
    if given_plan is not None:
        cells.append(attrs.evolve(cell, given_plan=given_plan, replay=replay))
    console = Console(quiet=as_json)
    label = f"{chosen.name} {chosen.version()}".strip()
    console.say(f"target {label}, seed {seed}, histories and logs: {out}")
    try:
        cells, skipped = _possible_cells(cells)
        results = asyncio.run(_run_cells(cells, out, console))
    except (
        *(TargetUnavailable, ClusterFailed, ProcessFailed, ProxyServerError),
        *(WorkloadFailed, PlanError, OSError),
    ) as error:
        _fail(str(error), as_json)
    except KeyboardInterrupt:
        _fail("interrupted", as_json)
    except Exception as error:  # Python would exit with the code for a violation
        _fail(f"the run failed with {describe_error(error)}", as_json)
    verdict = worst(result.verdict for result in results)
    if skipped and min_share:  # A skipped cell has achieved none of its faults.
        verdict = worst([verdict, Verdict.INVALID])
    if as_json:
        document = {
            "target": chosen.name,
            "engine": chosen.engine,
            "workload": workload,
            "seed": seed,
            "verdict": verdict.value,
            "replay": replay,
            "skipped": skipped,
            "cells": [result.as_json() for result in results],
        }
        click.echo(json.dumps(document, ensure_ascii=False, indent=2))
    else:
        console.summary(results, chosen.engine, verdict, replay, skipped)
    sys.exit(EXIT_CODES[verdict])


def _possible_cells(cells: list[CellOptions]) -> tuple[list[CellOptions], list[str]]:
    """Return the cells that can run with this process's privileges, and why others cannot."""
    possible, skipped = [], []
    for cell in cells:
        try:
            cell.plan()
        except NoNamespaces as error:
            skipped.append(str(error))
        else:
            possible.append(cell)
    if skipped and all(cell.is_control for cell in possible):
        raise NoNamespaces(skipped[0])
    return possible, skipped


async def _run_cells(cells: list[CellOptions], out: Path, console: Console) -> list[CellResult]:
    """Run the cells in order; stop if the control cell, which comes first, fails."""
    enlarge_thread_pool()
    results = []
    tested: frozenset[str] = frozenset()
    for cell in cells:
        with console.cell(cell.name) as progress:
            options = attrs.evolve(cell, tested_before=tested)
            result = await run_cell(options, out / cell.name, progress)
        tested |= {name for name, counts in result.report.methods.items() if counts.is_tested}
        console.finished(result)
        results.append(result)
        only_slow = result.report.counts.keys() == {Kind.TOO_LITTLE_LOAD}
        if cell.is_control and result.verdict is not Verdict.OK and not only_slow:
            console.say("the control cell is not ok; the cells with faults are skipped")
            break
    return results


def _fail(message: str, as_json: bool) -> NoReturn:
    if as_json:
        click.echo(json.dumps({"verdict": Verdict.INVALID.value, "error": message}))
    else:
        click.echo(f"chaos: inconclusive: {message}", err=True)
    sys.exit(EXIT_CODES[Verdict.INVALID])


@click.command()
@click.argument("history", type=click.Path(dir_okay=False, path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def check(history: Path, as_json: bool) -> None:
    """Check a recorded HISTORY again."""
    try:
        result = check_history(read_history(history))
    except (HistoryError, WorkloadFailed) as error:
        _fail(str(error), as_json)
    except Exception as error:
        _fail(f"{history} cannot be checked: {describe_error(error)}", as_json)
    if as_json:
        click.echo(json.dumps(result.as_json(), ensure_ascii=False, indent=2))
    else:
        Console(quiet=False).report(result)
    sys.exit(EXIT_CODES[result.verdict])
