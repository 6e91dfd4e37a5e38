"""Measures one member of ``raftyard serve``, which changes its threshold between short turns."""

from __future__ import annotations

import asyncio
import gc
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from statistics import mean
from typing import Any, Final

import attrs
import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.library.garbage.machine import Shop
from consensus import Client, proxy
from consensus.launcher.cluster import Cluster, Program

TIMEOUT_S: Final = 300.0
FILL_ROWS: Final = 5000
CALLS_OF_TURN: Final = 10_000
CALLS_OF_CALLER_MAX: Final = 100
COLUMNS: Final = ("callers", "threshold", "CPU µs", "of these in the collector")


async def turn(shop: Any, callers: int, threshold: int) -> list[float]:
    """Return the CPU microseconds of the member and of its collector for one command."""
    calls = min(CALLS_OF_CALLER_MAX, CALLS_OF_TURN // callers)

    async def call() -> None:
        for _ in range(calls):
            await shop.sell.aio()

    before = await shop.cpu_s.aio(threshold)
    await asyncio.gather(*(call() for _ in range(callers)))
    after = await shop.cpu_s.aio(threshold)
    return [
        (end - start) * 1e6 / (callers * calls) for start, end in zip(before, after, strict=True)
    ]


async def measure(
    endpoints: Sequence[str], rows: int, callers: Sequence[int], turns: int
) -> list[tuple[str, ...]]:
    """Return means, because a median would omit the rare full collections."""
    lines: list[tuple[str, ...]] = []
    async with Client(endpoints) as client:
        shop: Any = proxy(client, Shop, timeout_s=TIMEOUT_S)
        thresholds = gc.get_threshold()[0], await shop.threshold.aio()
        for first in range(0, rows, FILL_ROWS):
            await shop.fill.aio(first, min(first + FILL_ROWS, rows))
        for count in callers:
            await turn(shop, count, thresholds[0])  # the member hashes its new state meanwhile
            samples: dict[int, list[list[float]]] = {threshold: [] for threshold in thresholds}
            for number in range(turns):
                for threshold in reversed(thresholds) if number % 2 else thresholds:
                    samples[threshold].append(await turn(shop, count, threshold))
            for threshold, found in samples.items():
                means = (f"{mean(column):.1f}" for column in zip(*found, strict=True))
                lines.append((f"{count:,}", f"{threshold:,}", *means))
    return lines


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rows", type=click.IntRange(min=0), default=20_000, help="Records of the state.")
@click.option("--callers", callback=partial(counts, count_max=CALLS_OF_TURN), default="1,64,1000")
@click.option("--turns", type=click.IntRange(min=1), default=10)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(rows: int, callers: Sequence[int], turns: int, markdown: bool) -> None:
    """Measure a command's CPU time with Python's and with `serve`'s garbage collection."""
    end_on_signals()
    program = attrs.evolve(Program.serve(f"{Shop.__module__}:Shop"), ready_path="/readyz")
    with (
        tempfile.TemporaryDirectory(prefix="raftyard-") as directory,
        Cluster(program, Path(directory), size=1) as cluster,
    ):
        lines = asyncio.run(measure(cluster.endpoints, rows, callers, turns))
    about = f"The member's CPU µs for a command, with {rows:,} records; means of {turns} turns"
    Sheet(COLUMNS, tuple(lines), 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
