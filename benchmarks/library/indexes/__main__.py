"""Measures the alternatives in short turns, because a host's speed varies."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.releases import against_option, with_ratio
from benchmarks.common.tables import Sheet
from benchmarks.library.scheduler.machine import KINDS, PAGE_ROWS

Run = Callable[[str], list[float]]

LONG_LOAD_TURNS: Final = 10
"""A load of seconds runs once for so many turns."""


@contextmanager
def worker(tree: Path, kind: str, rows: int) -> Iterator[Run]:
    """Yield the function that runs a load in a new process."""
    with (
        tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory,
        subprocess.Popen(
            [sys.executable, "-m", "benchmarks.library.indexes.worker", directory, str(rows)],
            cwd=tree,  # it comes first on Python's path
            env={**os.environ, "PYTHONPATH": str(ROOT), "SCHEDULER_RECORDS": kind},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # the end of its input stops it
        ) as process,
    ):

        def run(load: str) -> list[float]:
            print(load, file=process.stdin, flush=True)
            if process.stdout and (line := process.stdout.readline()):
                return list(map(float, line.split()))
            raise click.ClickException(f"the worker of {tree} has failed in {load!r}")

        yield run


def in_turns(turns: int, *loads: Callable[[], list[float]]) -> list[list[float]]:
    """Return the samples of each load. Their order alternates."""
    samples: list[list[float]] = [[] for _ in loads]
    pairs = list(zip(samples, loads, strict=True))
    for _ in range(turns):
        for found, load in pairs:
            found.extend(load())
        pairs.reverse()
    return samples


def measure(runs: Sequence[Run], turns: int) -> Iterator[tuple[str, str]]:
    """Yield the title and the result of each load."""

    def ways(load: str, turns: int, *names: str) -> list[list[float]]:
        return in_turns(turns, *(partial(runs[0], f"{load} {name}") for name in names))

    def added(method: str) -> str:
        pairs = (runs[0](f"added {method}") for _ in range(turns))
        return with_ratio("{:,.0f}", *zip(*pairs, strict=True))

    few = 1 + turns // LONG_LOAD_TURNS
    [count], [loop] = ways("count", 1, "index", "none")
    yield "a count into 20 values, µs (÷ a loop)", f"{count:,.0f} ({count / loop:.4f})"
    yield "added to an insert, µs (÷ a second table)", added("insert")
    yield "added to a change of the field, µs (÷ a second table)", added("reassign")
    memory = with_ratio("{:,.0f}", *ways("memory", 1, "index", "second"))
    yield "bytes for each row (÷ a second table)", memory
    unique = with_ratio("{:,.0f}", *ways("unique", few, "index", "second"))
    yield "one command of lookups and inserts, µs each (÷ a second table)", unique
    for side in "member", "client":
        pages = in_turns(turns, *(partial(run, f"page {side}") for run in runs))
        note = " (÷ the other release)" if len(runs) > 1 else ""
        yield f"a page of 100 rows on the {side}, µs{note}", with_ratio("{:,.0f}", *pages)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--kind", "kinds", type=click.Choice(KINDS), multiple=True, default=["dataclass", "pydantic"]
)
@click.option("--rows", type=click.IntRange(min=PAGE_ROWS), default=50_000, help="Of the table.")
@click.option("--turns", type=click.IntRange(min=1), default=15)
@against_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    kinds: Sequence[str], rows: int, turns: int, trees: Sequence[Path], markdown: bool
) -> None:
    """Measure the CPU time and the memory of an index, and the CPU time of a page."""
    end_on_signals()
    columns = []
    for kind in kinds:
        with ExitStack() as running:
            runs = [running.enter_context(worker(tree, kind, rows)) for tree in trees]
            columns.append(dict(measure(runs, turns)))
    lines = tuple((load, *(column[load] for column in columns)) for load in columns[0])
    about = f"CPU time with {rows:,} rows; medians of {turns} turns. Lower ratios are better"
    Sheet(("load", *kinds), lines, 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
