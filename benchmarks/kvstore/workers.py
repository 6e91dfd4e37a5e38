"""Measures how much work the workers take from the main process: ``python -m benchmarks.workers``.

With enough cores, the main process's CPU time per request limits the rate of a member.
"""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import attrs
import click
from rich.console import Console

from benchmarks.common.figures import cpu_seconds, median, with_children
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.peers import etcd_programs
from benchmarks.common.tables import Sheet, number
from benchmarks.kvstore.load import KEYS, VALUE_BYTES
from benchmarks.kvstore.rounds import (
    BenchmarkFailed,
    Cell,
    Client,
    Settings,
    fill,
    fresh_cluster,
    in_turn,
    run_load,
)
from kvstore.launcher import Program

CALLERS: Final = 256

Figures = tuple[float, float, float]
"""Requests per second, and CPU µs per request of the main process and of all processes."""


def with_workers(count: int) -> Program:
    """Return kvstore with a number of workers."""
    flag = f"--workers={count}"
    return Program(f"kvstore-{count}-workers", (*Program.kvstore().command, flag))


def measure(program: Program, client: Client, seconds: float) -> Iterator[tuple[str, Figures]]:
    """Yield the figures of one member for each operation."""
    settings = Settings(0, seconds, KEYS, VALUE_BYTES)
    with fresh_cluster(program, 1, Path(tempfile.gettempdir())) as cluster:
        fill(cluster.endpoints[0], settings)
        pids = [member.process.pid for member in cluster.members if member.process is not None]
        for operation in ("put", "get"):
            cell = Cell(client, operation, CALLERS)
            run_load(cell, cluster, attrs.evolve(settings, seconds=seconds / 4))
            all_pids = with_children(pids)
            all_before_s, before_s = cpu_seconds(all_pids), cpu_seconds(pids)
            load, _ = run_load(cell, cluster, settings)
            main_s = cpu_seconds(pids) - before_s
            all_s = cpu_seconds(all_pids) - all_before_s
            if load.errors:
                raise BenchmarkFailed(f"{program.name}: {load.first_error}")
            scale = 1e6 / load.operations
            yield operation, (load.rate, main_s * scale, all_s * scale)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--workers", type=click.IntRange(1, 64), default=1, help="Compared with none.")
@click.option("--rounds", type=click.IntRange(min=1), default=3, help="Each has new members.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=2.0, help="Of a measurement.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(workers: int, rounds: int, seconds: float, markdown: bool) -> None:
    """Measure one member with and without workers, next to etcd."""
    end_on_signals()
    client = Client.go()
    if client is None:
        raise click.ClickException("the Go load generator is not built; `make setup` builds it")
    peers = etcd_programs(("3.7", "3.4"), Console(stderr=True))
    found: dict[tuple[str, str], list[Figures]] = defaultdict(list)
    try:
        for turn in range(1, rounds + 1):
            for program in in_turn([with_workers(0), with_workers(workers), *peers], turn):
                for operation, figures in measure(program, client, seconds):
                    found[operation, program.name].append(figures)
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from None
    rows = tuple(
        (*names, *(number(median(column), ",.0f") for column in zip(*samples, strict=True)))
        for names, samples in sorted(found.items())
    )
    headings = ("request", "system", "requests/s", "main process, CPU µs", "all, CPU µs")
    about = f"one member, {CALLERS} callers, medians of {rounds} round(s)"
    Sheet(headings, rows, 2).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
