"""Runs a replicated counter on three processes with each library, and prints one table."""

from __future__ import annotations

import contextlib
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click

from benchmarks.counts import counts
from benchmarks.engines import GroupFailed, MemberProcess
from benchmarks.figures import cpu_seconds, median, ratio
from benchmarks.interrupts import end_on_signals, held_back
from benchmarks.library.member import RAFTYARD
from benchmarks.tables import Sheet, number
from consensus.launcher.ports import free_ports

SYSTEMS: Final = (
    RAFTYARD,
    "PySyncObj",
    "PySyncObj, journal",
    "PySyncObj, tuned",
    "PySyncObj, tuned, journal",
)
THREADS_MAX: Final = 64
TIMEOUT_S: Final = 30.0


def measure(
    system: str, directory: Path, callers: Sequence[int], seconds: float
) -> Iterator[tuple[str, float | None]]:
    """Yield the heading of each row with the figure of one system."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    with contextlib.ExitStack() as running:
        began_s = time.monotonic()
        members = []
        with held_back():
            for index, own in enumerate(addresses):
                program = [sys.executable, "-m", "benchmarks.library.member", system]
                program += [f"{directory}/{index}", own, *{*addresses} - {own}]
                members.append(MemberProcess(program, directory / f"{index}.log"))
                running.callback(members[-1].stop)
        for member in members:
            member.ask("status", TIMEOUT_S)
        yield "start to first result, ms", (time.monotonic() - began_s) * 1000
        pids = [member.process.pid for member in members]
        loads = [("threads", count) for count in callers if count <= THREADS_MAX]
        for style, count in (*loads, *(("asynchronous", count) for count in callers)):
            leader = max(members, key=lambda member: member.ask("status")["leads"])
            before_s = cpu_seconds(pids)
            load = leader.ask(style, seconds + TIMEOUT_S, callers=count, seconds=seconds)
            cpu_us = (cpu_seconds(pids) - before_s) * 1e6
            yield f"{style}, {count:,}: commands/s", load["count"] / load["seconds"]
            yield f"{style}, {count:,}: CPU µs", ratio(cpu_us, load["count"])


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--system", "systems", type=click.Choice(SYSTEMS), multiple=True, default=SYSTEMS)
@click.option("--callers", callback=counts, default="1,64,1000", help="Concurrent callers.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=2.0, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=3)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    systems: Sequence[str], callers: Sequence[int], seconds: float, rounds: int, markdown: bool
) -> None:
    """Compare Replica with PySyncObj. "tuned" sends each command at once and reconnects sooner."""
    end_on_signals()
    figures: dict[str, dict[str, list[float | None]]] = defaultdict(lambda: defaultdict(list))
    failures = []
    for system in [*systems] * rounds:
        click.echo(f"measuring {system}", err=True)
        with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
            try:
                for row, figure in measure(system, Path(directory), callers, seconds):
                    figures[row][system].append(figure)
            except GroupFailed as error:
                failures.append(f"{system} failed in one round: {str(error)[-200:]}")
    rows = []
    for row, by_system in figures.items():
        medians = {system: median(by_system[system]) for system in systems}
        peers = [figure for system, figure in medians.items() if figure and system != RAFTYARD]
        best = (max if row.endswith("/s") else min)(peers, default=None)
        cells = [number(figure, ",.0f") for figure in medians.values()]
        rows.append((row, *cells, number(ratio(medians.get(RAFTYARD), best), ".2f")))
    about = f"Medians of {rounds} rounds of {seconds:g} s; CPU time of all members per command"
    headings = ("callers", *systems, "ratio to the best")
    Sheet(headings, tuple(rows), 1, tuple(failures)).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
