"""``chaos shrink``: shrinks a failing seed or run, and replays the schedule of a shrunk seed."""

from __future__ import annotations

import json
import sys
from datetime import datetime
from pathlib import Path
from typing import NoReturn

import click
import rich.console
from rich.markup import escape

from chaos.cluster.targets.base import TargetUnavailable
from chaos.history.format import HistoryError
from chaos.nemesis.plan import PlanError
from chaos.runner.cell import run_command
from chaos.shrink.runs import REPEATS, RUN_TIME_LIMIT_S, failed_run, shrink_run
from chaos.shrink.schedule import Schedule
from chaos.shrink.seeds import TIME_LIMIT_S, DoesNotFail, failure_of, shrink_seed
from chaos.sim.cli import profile_option, refuse_options, seconds_option
from chaos.workloads.base import WorkloadFailed
from consensus.runtime.user_files import read_text

PASSED, VIOLATED, INVALID = 0, 1, 2


@click.command()
@click.argument("target", metavar="[SEED|RUN]", required=False)
@seconds_option
@profile_option
@click.option(
    "--repeats",
    type=click.IntRange(1, 100),
    default=REPEATS,
    help="With RUN: how many times to run each candidate plan. A plan counts as failing if any "
    "of its runs fails.",
)
@click.option(
    "--time-limit",
    type=click.FloatRange(min=1),
    help="Stop after this many wall-clock seconds, and print the best result so far [default: "
    f"{TIME_LIMIT_S:g} for a seed, {RUN_TIME_LIMIT_S:g} for a run].",
)
@click.option(
    "--out",
    type=click.Path(path_type=Path),
    help="With SEED: file for the schedule [default: shrunk-SEED.json]. With RUN: directory for "
    "the plan and the attempts [default: runs/shrink-DATE-TIME].",
)
@click.option(
    "--replay",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Replay the schedule of a shrunk seed, and print all events.",
)
def shrink(
    target: str | None,
    seconds: float,
    profile: str,
    repeats: int,
    time_limit: float | None,
    out: Path | None,
    replay: Path | None,
) -> None:
    """Reduce a failing run to the few faults and operations that cause the failure.

    Give either a SEED for which `chaos sim` fails, or RUN, the directory of a cell in which
    `chaos run` or `chaos matrix` found a violation. For a seed, the remaining actions are saved as
    a schedule. A run is repeated with fewer and fewer faults, and the result is saved as a fault
    plan.

    \b
    Examples:
      chaos shrink 7841
      chaos shrink runs/20260131-120000/storm --repeats 3 --time-limit 300

    Exit status: 1 if the failure was reproduced (a schedule or plan was written, or the replayed
    schedule fails), 0 if it was not, 2 if nothing could be run.
    """
    if (target is None) == (replay is None):
        raise click.UsageError("name a SEED or a RUN, or a schedule with --replay")
    if replay is not None:
        _replay(replay)
    assert target is not None
    try:
        if target.isdecimal():
            refuse_options("a SEED", "repeats")
            _shrink_seed(int(target), seconds, profile, time_limit or TIME_LIMIT_S, out)
        refuse_options("a RUN", "seconds", "profile")
        _shrink_run(Path(target), repeats, time_limit or RUN_TIME_LIMIT_S, out)
    except DoesNotFail as error:
        click.echo(f"chaos: {error}")
        sys.exit(PASSED)


def _shrink_seed(
    seed: int, seconds: float, profile: str, time_limit: float, out: Path | None
) -> NoReturn:
    console = rich.console.Console(highlight=False)
    with console.status(f"seed {seed}") as status:

        def progress(schedule: Schedule) -> None:
            status.update(
                f"seed {seed}: {len(schedule.faults)} faults and "
                f"{len(schedule.operations)} operations left"
            )

        found = shrink_seed(seed, seconds, time_limit, progress, profile)
    path = out or Path(f"shrunk-{seed}.json")
    _write(path, json.dumps(found.schedule.as_json(), indent=1) + "\n")
    console.print(f"[bold red]violated[/]: {escape(found.error)}", soft_wrap=True)
    console.print(
        f"{len(found.schedule.faults)} of {found.faults_before} faults and "
        f"{len(found.schedule.operations)} of {found.operations_before} operations are enough "
        f"({found.runs} runs in {found.seconds:.1f} s)"
    )
    for action in found.schedule.actions:
        console.print(
            f"  {action.at_us / 1e6:10.6f} s  {action.actor:<8} {action.name.lstrip('_')}"
        )
    console.print(f"replay: chaos shrink --replay {escape(str(path))}", soft_wrap=True)
    sys.exit(VIOLATED)


def _shrink_run(path: Path, repeats: int, time_limit: float, out: Path | None) -> NoReturn:
    console = rich.console.Console(highlight=False)
    directory = out or Path("runs") / f"shrink-{datetime.now():%Y%m%d-%H%M%S}"
    try:
        run = failed_run(path)
        run.options.target.check()
        with console.status("starting") as status:
            printed = ""

            def progress(text: str) -> None:
                nonlocal printed
                status.update(escape(text))
                current_try = text.partition(":")[0]
                if not console.is_terminal and current_try != printed:
                    printed = current_try
                    console.print(escape(current_try), soft_wrap=True)

            found = shrink_run(
                run, directory, time_limit_s=time_limit, repeats=repeats, progress=progress
            )
    except (HistoryError, TargetUnavailable, WorkloadFailed, PlanError, OSError) as error:
        _fail(str(error))
    except KeyboardInterrupt:
        _fail("interrupted")
    plan, plan_path = found.plan, directory / "plan.toml"
    _write(plan_path, plan.as_toml())
    kinds = ", ".join(sorted(kind.value for kind in found.kinds))
    console.print(f"[bold red]violated[/]: {escape(kinds)}", soft_wrap=True)
    console.print(
        f"{len(plan.faults)} of {len(run.plan.faults)} faults are enough "
        f"({found.tries} runs in {found.seconds:.1f} s"
        f"{'' if found.is_minimal else '; time limit reached, fewer may be enough'})"
    )
    for fault in plan.faults:
        console.print(f"  {fault.at_s:6.2f} s, for {fault.for_s:.2f} s: {escape(fault.label)}")
    console.print(f"history: {escape(str(found.history))}", soft_wrap=True)
    faults = f"--plan {plan_path}" if plan.faults else "--faults ''"
    again = run_command(found.options, faults)
    console.print(f"run it again: {escape(again)}", soft_wrap=True)
    sys.exit(VIOLATED)


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        _fail(str(error))


def _fail(text: str) -> NoReturn:
    click.echo(f"chaos: {text}", err=True)
    sys.exit(INVALID)


def _replay(path: Path) -> NoReturn:
    try:
        schedule = Schedule.from_json(json.loads(read_text(path)))
    except (OSError, ValueError, KeyError, TypeError) as error:
        _fail(f"{path} is not a schedule: {error}")
    failure = failure_of(schedule, click.echo)
    click.echo(f"violated: {failure}" if failure else "no invariant was violated")
    sys.exit(VIOLATED if failure else PASSED)
