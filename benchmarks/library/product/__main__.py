"""Measures the product example, another release and PostgreSQL in alternating rounds."""

from __future__ import annotations

import os
import re
import tempfile
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from functools import partial
from itertools import product
from operator import truediv
from pathlib import Path
from statistics import median
from typing import Any, Final

import click

from benchmarks.common.chart import Spread
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.processes import GroupFailed
from benchmarks.common.releases import against_option
from benchmarks.common.slownet import restart_with_network_delay
from benchmarks.common.tables import NOTHING, Sheet
from benchmarks.library.clients.modes import NETWORK_DELAY_MS, Mode
from benchmarks.library.clients.servers import Postgres, Raftyard, forget_other_servers
from benchmarks.library.product.loads import LOADS, Customers, WebSample
from benchmarks.library.product.servers import PostgresWebServers, ProductServers

OURS: Final = "Raftyard"
OTHER: Final = "other release"
DURATION_MAX_S: Final = 600
"""Unpaid orders expire after 15 minutes, which would change the load and the stock."""


def start(trees: Sequence[Path], mode: Mode, running: ExitStack) -> list[Customers]:
    """Start and fill all installed systems."""
    kinds: list[Any] = [
        partial(ProductServers, name=name, tree=tree)
        for name, tree in zip((OURS, OTHER), trees, strict=False)
    ]
    if PostgresWebServers.is_installed():
        kinds.append(PostgresWebServers)
    else:
        click.echo("PostgreSQL is not installed (`make bench-setup` tries to): skipped", err=True)
    systems = []
    for kind in kinds:
        directory = running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-bench-"))
        servers = kind(Path(directory), mode)
        running.callback(servers.stop)
        servers.start()
        systems.append(Customers(servers))
    return systems


def measure_loads(
    systems: list[Customers],
    intervals_s: Sequence[float],
    loads: Sequence[str],
    rounds: int,
    seconds: float,
) -> dict[tuple[str, str], list[WebSample]]:
    """Return the samples by load and system. Our servers also run with each of ``intervals_s``."""
    ours, *others = [(system.servers.name, system, None) for system in systems]
    changed = [(f"{OURS}, {1e6 * each:,.0f} µs", systems[0], each) for each in intervals_s]
    variants: list[tuple[str, Customers, float | None]] = [ours, *changed, *others]
    samples = defaultdict(list)
    for turn in range(rounds):
        for load, (name, system, interval_s) in product(loads, variants[:: -1 if turn % 2 else 1]):
            sample = system.measure(LOADS[load], seconds, interval_s)
            samples[load, name].append(sample)
            click.echo(f"{name:18} {sample.rate:6,.0f}/s  {load}", err=True)
    for system in systems:
        system.check_stock()
    return samples


def measure_idle(systems: list[Customers], rounds: int, seconds: float) -> dict[str, list[float]]:
    """Return each system's CPU milliseconds per second without requests."""
    samples = defaultdict(list)
    time.sleep(seconds)  # lets the work that follows the startup finish
    for _ in range(rounds):
        before = [(each.servers, sum(each.servers.cpu_s()), time.monotonic()) for each in systems]
        time.sleep(seconds)
        for servers, cpu_s, began_s in before:
            used_s = sum(servers.cpu_s()) - cpu_s
            samples[servers.name].append(1000 * used_s / (time.monotonic() - began_s))
    return samples


def cells(name: str, ours: Sequence[float], theirs: Sequence[float]) -> tuple[str, str]:
    """Return a system's median, and our ratio to that system."""
    if name == OURS or not all(theirs):
        return f"{median(theirs):,.0f}", NOTHING
    return f"{median(theirs):,.0f}", ratio(ours, theirs)


def ratio(dividends: Sequence[float], divisors: Sequence[float]) -> str:
    ratios = list(map(truediv, dividends, divisors))
    return str(Spread(median(ratios), min(ratios), max(ratios)))


def load_table(samples: Mapping[tuple[str, str], list[WebSample]]) -> Sheet:
    rows = []
    for (load, name), theirs in samples.items():
        our_rates, _, _, our_cpu_us, _ = zip(*samples[load, OURS], strict=True)
        rates, p50_ms, p99_ms, cpu_us, pages = zip(*theirs, strict=True)
        times = f"{median(p50_ms):.1f}", f"{median(p99_ms):.1f}"
        cpu, busy = cells(name, our_cpu_us, cpu_us), (NOTHING, NOTHING)
        if any(pages):  # most of the CPU time is then that of the pages
            without_pages = LOADS[load]._replace(busy=None, is_partly_busy=False)
            (idle_load,) = (each for each in LOADS if LOADS[each] == without_pages)
            idle_rates = [sample.rate for sample in samples.get((idle_load, name), ())]
            share = ratio(rates, idle_rates) if idle_rates else NOTHING
            cpu, busy = (NOTHING, NOTHING), (share, f"{median(pages):,.0f}")
        rows.append((load, name, *cells(name, our_rates, rates), *times, *cpu, *busy))
    figures = "per second", "rate ratio", "p50 ms", "p99 ms", "CPU µs", "CPU ratio"
    return Sheet(("load", "system", *figures, "÷ without pages", "pages/s"), tuple(rows), 2)


def idle_table(samples: Mapping[str, list[float]]) -> Sheet:
    rows = tuple((name, *cells(name, samples[OURS], each)) for name, each in samples.items())
    return Sheet(("idle system", "CPU ms per second", "CPU ratio"), rows, 1)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--delays/--no-delays", default=True, help="Delay each packet and each sync.")
@click.option("--only", default="", help="A regular expression that selects loads.")
@click.option("--seconds", type=click.FloatRange(min=0.05), default=2.0, help="Per measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=5)
@click.option(
    "--switch-interval",
    "intervals_s",
    type=click.FloatRange(0.00001, 1, max_open=True),
    multiple=True,
    default=[0.005],
    help="Also measure the example with this switch interval in seconds. Can be repeated.",
)
@against_option
def main(
    delays: bool,
    only: str,
    seconds: float,
    rounds: int,
    intervals_s: Sequence[float],
    trees: list[Path],
) -> None:
    """Compare the product example with the same API on PostgreSQL."""
    try:
        loads = list(filter(re.compile(only).search, LOADS))
    except re.error as error:
        raise click.BadParameter(str(error), param_hint="--only") from None
    if (1 + len(loads) * (len(trees) + len(intervals_s) + 1)) * rounds * seconds > DURATION_MAX_S:
        raise click.UsageError("orders would expire during the run; reduce --rounds or --seconds")
    if delays:
        restart_with_network_delay(NETWORK_DELAY_MS)
    end_on_signals()
    forget_other_servers()
    load_average = os.getloadavg()[0]
    try:
        with ExitStack() as running:
            systems = start(trees, Mode(has_delays=delays, has_secret=True), running)
            idle = measure_idle(systems, rounds, seconds)
            samples = measure_loads(systems, sorted(set(intervals_s)), loads, rounds, seconds)
    except (GroupFailed, ConnectionError) as error:
        raise click.ClickException(str(error)) from None
    releases = [Raftyard.release(), *([Postgres.release()] if Postgres.name in idle else [])]
    flags = f"--rounds {rounds} --seconds {seconds:g}{'' if delays else ' --no-delays'}"
    click.echo(
        f"`python -m benchmarks.product {flags}` with {' and '.join(releases)}.\n"
        f"The host's load average before the run was {load_average:.1f}. Figures are medians. A "
        "ratio is Raftyard's figure divided by\nthat of the row's system within a round: median "
        f"(lowest–highest).\n\n{load_table(samples).markdown()}\n{idle_table(idle).markdown()}"
    )


if __name__ == "__main__":
    main()
