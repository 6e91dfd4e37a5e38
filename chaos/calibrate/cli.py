"""``chaos calibrate``: checks that the harness finds known defects."""

from __future__ import annotations

import asyncio
import json
import sys
import time
from datetime import datetime
from pathlib import Path
from typing import Final, NoReturn

import attrs
import click
import rich.console
from rich.markup import escape

from chaos.calibrate.etcd import SCENARIOS as ETCD
from chaos.calibrate.pysyncobj.scenarios import SCENARIOS as PYSYNCOBJ
from chaos.calibrate.scenario import Scenario, ScenarioResult, run_scenario, select
from chaos.checkers.verdict import Verdict
from chaos.cluster.cluster import ClusterFailed
from chaos.cluster.process import ProcessFailed
from chaos.cluster.proxies import ProxyServerError
from chaos.cluster.targets.base import TargetUnavailable

SCENARIOS: Final = {"etcd": ETCD, "pysyncobj": PYSYNCOBJ}
SCENARIO_LIMIT_S: Final = 300.0
EXIT_CODES: Final = {"found": 0, "missed": 1, "false-alarm": 1, "invalid": 2}
"""By verdict. "false-alarm" means that something was found on a control."""


@click.command("calibrate")
@click.argument("systems", nargs=-1, type=click.Choice(sorted(SCENARIOS)))
@click.option(
    "--only", multiple=True, metavar="NAME", help="Run only this scenario. Can be repeated."
)
@click.option(
    "--time-limit",
    type=click.FloatRange(min=1),
    help="Do not start more scenarios after this many seconds.",
)
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    help="Directory for histories and logs [default: runs/calibrate-DATE-TIME].",
)
@click.option(
    "--control",
    is_flag=True,
    help="Also run each scenario on kvstore or consensus.syncobj as a control, which must show "
    "no defect.",
)
@click.option("--list", "is_list", is_flag=True, help="List the scenarios without running them.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def calibrate_command(
    systems: tuple[str, ...],
    only: tuple[str, ...],
    time_limit: float | None,
    out: Path | None,
    control: bool,
    is_list: bool,
    as_json: bool,
) -> None:
    """Verify that chaos finds known defects in etcd 3.4.23 and PySyncObj.

    Both systems run unmodified. Each scenario can take 300 seconds, and its control run another
    300.

    Exit status: 0 if all defects were found and the control runs (--control) found nothing, 1 if a
    defect was missed or a control run found one, 2 if the result is inconclusive.

    \b
    Examples:
      chaos calibrate etcd
      chaos calibrate pysyncobj --only wedged
      chaos calibrate etcd --control
    """
    selected = [each for system in systems or sorted(SCENARIOS) for each in SCENARIOS[system]]
    try:
        selected = select(selected, only)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--only") from error
    if is_list:
        for scenario in selected:
            click.echo(f"{scenario.system:<10} {scenario.name:<24} {scenario.defect}")
        return
    out = out or Path("runs") / f"calibrate-{datetime.now():%Y%m%d-%H%M%S}"
    console = rich.console.Console(quiet=as_json, highlight=False)
    try:
        for scenario in selected:
            scenario.target().check()
        results = _run(selected, out, console, time_limit, control=control)
    except (TargetUnavailable, ClusterFailed, ProcessFailed, ProxyServerError, OSError) as error:
        _fail(str(error), as_json)
    except KeyboardInterrupt:
        _fail("interrupted", as_json)
    verdict = _verdict(results)
    not_started = selected[len(results) :]
    if as_json:
        document = {
            "verdict": verdict,
            "not_begun": [scenario.name for scenario in not_started],
            "calibrations": [result.as_json() for result in results],
        }
        click.echo(json.dumps(document, ensure_ascii=False, indent=2))
    else:
        found = sum(result.found for result in results)
        click.echo(f"{found} of {len(results)} found; {len(not_started)} not started")
        controls = [result.control.verdict for result in results if result.control is not None]
        if controls:
            clean = controls.count(Verdict.OK)
            click.echo(f"nothing found on {clean} of {len(controls)} controls")
    sys.exit(EXIT_CODES[verdict])


def _verdict(results: list[ScenarioResult]) -> str:
    controls = [result.control.verdict for result in results if result.control is not None]
    if not all(result.found for result in results):
        return "missed"
    if Verdict.VIOLATED in controls:
        return "false-alarm"
    if not results or any(verdict is not Verdict.OK for verdict in controls):
        return "invalid"
    return "found"


def _fail(text: str, as_json: bool) -> NoReturn:
    if as_json:
        click.echo(json.dumps({"verdict": "invalid", "error": text}))
    else:
        click.echo(f"chaos: {text}", err=True)
    sys.exit(EXIT_CODES["invalid"])


def _run(
    scenarios: list[Scenario],
    out: Path,
    console: rich.console.Console,
    time_limit: float | None,
    *,
    control: bool,
) -> list[ScenarioResult]:
    began = time.monotonic()
    results: list[ScenarioResult] = []
    for scenario in scenarios:
        if time_limit is not None and time.monotonic() - began > time_limit:
            break
        with console.status(escape(scenario.name)) as status:

            def progress(text: str, name: str = scenario.name) -> None:
                status.update(escape(f"{name}: {text}"))

            directory = out / scenario.system / scenario.name
            target, limit_s = scenario.target(), SCENARIO_LIMIT_S
            result = asyncio.run(run_scenario(scenario, target, directory, progress, limit_s))
            if control and scenario.control is not None:
                target, directory = scenario.control(), directory / "control"
                on_control = asyncio.run(
                    run_scenario(scenario, target, directory, progress, limit_s, is_control=True)
                )
                result = attrs.evolve(result, control=on_control)
        results.append(result)
        _print(console, result, is_good=result.found)
        if result.control is not None:
            _print(console, result.control, is_good=result.control.verdict is Verdict.OK)
    return results


def _print(console: rich.console.Console, result: ScenarioResult, *, is_good: bool) -> None:
    colour = "green" if is_good else "bold red"
    console.print(
        f"[{colour}]{'found' if result.found else 'not found':<10}[/]"
        f"{escape(result.scenario.name):<24} {result.target}, {result.verdict.value}, "
        f"{result.seconds:.1f} s, {result.rounds} rounds",
        soft_wrap=True,
    )
    for line in (result.scenario.defect, result.evidence, str(result.history)):
        console.print(f"          {escape(line)}", soft_wrap=True)
