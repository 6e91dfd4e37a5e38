"""Offers each system from half to ten times its capacity, and prints what the callers get."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final, TextIO

import click
import uvloop

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.pages import PAGE, replace_section, root_of, write_chart
from benchmarks.common.processes import GroupFailed
from benchmarks.kvstore.rounds import BenchmarkFailed
from benchmarks.library.clients.servers import forget_other_servers
from benchmarks.overload.load import Point, measure_capacity, measure_point
from benchmarks.overload.results import chart, table
from benchmarks.overload.systems import PAIRS, System, Work, installed_systems

CHART: Final = "docs/images/overload.svg"
NAMES: Final = [name for pair in PAIRS for name in pair]
LOADS: Final = (0.5, 1, 2, 5, 10)
POSITIVE: Final = click.FloatRange(min=0, min_open=True)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--system", "names", type=click.Choice(NAMES), multiple=True, default=NAMES)
@click.option(
    "--load",
    "loads",
    type=POSITIVE,
    multiple=True,
    default=LOADS,
    help="Offered calls per second, as a multiple of the system's capacity.",
)
@click.option("--capacity", type=POSITIVE, help="Calls per second. By default, it is measured.")
@click.option("--seconds", type=POSITIVE, default=15.0, help="Duration of each load.")
@click.option(
    "--sleep-ms", type=POSITIVE, default=10.0, help="Work of a call to the library or PostgreSQL."
)
@click.option(
    "--keys",
    type=click.IntRange(min=1),
    default=5000,
    help="Keys that a transaction of kvstore or etcd compares.",
)
@click.option("--timeout", type=POSITIVE, default=7.0, help="Seconds that a caller waits.")
@click.option(
    "--recovery", type=POSITIVE, default=15.0, help="Seconds to wait for normal service, at most."
)
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory for {PAGE} and {CHART}.",
)
@click.option("--json", "json_file", type=click.File("w", lazy=False), help="For all points.")
def main(
    names: Sequence[str],
    loads: Sequence[float],
    capacity: float | None,
    seconds: float,
    sleep_ms: float,
    keys: int,
    timeout: float,
    recovery: float,
    output: Path | None,
    json_file: TextIO | None,
) -> None:
    """Compare the library with PostgreSQL, and kvstore with etcd, under overload."""
    end_on_signals()
    forget_other_servers()
    installed = installed_systems()
    for name in sorted(set(names) - set(installed)):
        click.echo(f"{name} is not installed (`make bench-setup` tries to): skipped", err=True)
    systems = [system for system in installed.values() if system.name in names]
    if not systems:
        raise click.ClickException("none of these systems is installed")
    work = Work(sleep_ms / 1000, keys, timeout)
    try:
        points = _measure(systems, work, sorted(set(loads)), capacity, seconds, recovery)
    except (BenchmarkFailed, GroupFailed) as error:
        raise click.ClickException(str(error)) from None
    releases = ", ".join(dict.fromkeys(system.release for system in systems))
    fixed = f" --capacity {capacity:g}" if capacity else ""
    text = (
        f"`python -m benchmarks.overload --seconds {seconds:g} --sleep-ms {sleep_ms:g} "
        f"--keys {keys} --timeout {timeout:g} --recovery {recovery:g}{fixed}` "
        f"with {releases}.\n\n{table(points, recovery).markdown()}"
    )
    click.echo(text)
    if output is not None:
        image = f"![Successful calls and their latency against the offered load](../{CHART})"
        replace_section(root_of(output), "benchmarks.overload", f"{image}\n\n{text}")
        write_chart(root_of(output) / CHART, chart(points))
    if json_file is not None:
        json.dump([point._asdict() for point in points], json_file)


def _measure(
    systems: Sequence[System],
    work: Work,
    loads: Sequence[float],
    fixed_capacity: float | None,
    seconds: float,
    recovery_s: float,
) -> list[Point]:
    points = []
    for system in systems:
        capacity = fixed_capacity or uvloop.run(measure_capacity(system, work, seconds / 3))
        click.echo(f"{system.name:10} {capacity:6,.1f}/s  capacity", err=True)
        for load in loads:
            point = uvloop.run(measure_point(system, work, capacity, load, seconds, recovery_s))
            click.echo(f"{system.name:10} {point.rate:6,.1f}/s  at {load:g} ×", err=True)
            points.append(point)
    return points


if __name__ == "__main__":
    main()
