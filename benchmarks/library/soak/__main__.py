"""Calls a state of constant size, and records the memory, disk, threads and descriptors."""

from __future__ import annotations

import asyncio
import json
import os
import tempfile
from pathlib import Path
from typing import Final, TextIO

import click
import uvloop

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.pages import PAGE, replace_section, root_of, write_chart
from benchmarks.library.soak.load import Load
from benchmarks.library.soak.results import chart, table
from benchmarks.library.soak.usage import Usage, usage_of
from consensus import Client
from consensus.launcher.cluster import Cluster, Program

CHART: Final = "docs/images/soak.svg"
SAMPLES: Final = 200
FLAGS: Final = ("--backup-interval=30s", "--backup-keep=2", "--election-timeout=3000")


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--calls", type=click.IntRange(min=1), default=1_000_000)
@click.option(
    "--output",
    type=click.Path(file_okay=False, path_type=Path),
    help=f"Directory for {PAGE} and {CHART}.",
)
@click.option(
    "--json", "json_file", type=click.File("w", lazy=False), help="A line for each sample."
)
def main(calls: int, output: Path | None, json_file: TextIO | None) -> None:
    """Show whether three members level off, with timers, a consumer, keys, SQL and backups."""
    end_on_signals()
    for name in ("RAFTYARD_SECRET", "RAFTYARD_SECRET_FILE"):
        os.environ.pop(name, None)
    program = Program.serve("benchmarks.library.soak.shop:machines", ROOT)
    with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
        cluster = Cluster(program, Path(directory), flags=FLAGS)
        for member in cluster.members:
            member.flags = [f"--backup-dir={member.data}-backups"]
        with cluster:
            samples = uvloop.run(_measure(cluster, calls, json_file))
    text = table(samples).markdown()
    click.echo(text)
    if output is not None:
        replace_section(root_of(output), "benchmarks.soak", text)
        write_chart(root_of(output) / CHART, chart(samples))


async def _measure(cluster: Cluster, calls: int, json_file: TextIO | None) -> list[Usage]:
    samples: list[Usage] = []

    def record(total: int) -> None:
        for member in cluster.members:
            samples.append(usage_of(member, total))
            if json_file is not None:
                click.echo(json.dumps(samples[-1]._asdict()), json_file)

    record(0)
    async with Client(cluster.endpoints) as client, asyncio.TaskGroup() as tasks:
        load = Load(client, cluster.endpoints)
        consumer = tasks.create_task(load.consume())
        async for total in load.rounds(calls):
            if total >= min(calls, samples[-1].calls + calls / SAMPLES):
                record(total)
                click.echo(f"{total:,} calls, {load.consumed_events:,} events consumed", err=True)
        consumer.cancel()
    return samples


if __name__ == "__main__":
    main()
