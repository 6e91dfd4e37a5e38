"""Measures members of one or two releases in short turns, because a host's speed varies."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from itertools import product
from pathlib import Path
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.releases import RATIO_NOTE, against_option, with_ratio
from benchmarks.common.tables import Sheet
from benchmarks.library.scheduler.machine import KINDS, PAGE_ROWS
from consensus.launcher.ports import free_addresses

CALLS: Final = {
    "read": "read a row in a command",
    "change": "change a row",
    "cycle": "a job's cycle, from 64 coroutines",
    "page": "a client's query of 100 rows, on the member",
    "count": "a counter's command, from 64 coroutines",
}
LOADS: Final = {**CALLS, "start": "a start with a changed record, for each row"}
TURNS_PER_START: Final = 5


class Subject:
    """One release with one kind of records, and its CPU microseconds by load."""

    def __init__(self, tree: Path, kind: str, rows: int, directory: Path) -> None:
        self._tree = tree
        self._kind = kind
        self._arguments = [*free_addresses(2), str(rows)]
        self._filled = directory / "filled"
        self._data = directory / "data"
        self.samples: dict[str, list[float]] = defaultdict(list)

    def fill(self) -> None:
        """Create the data with which each later member starts."""
        with self.member() as run:
            run("start")
            run("fill")
        self._data.rename(self._filled)

    @contextmanager
    def member(self, *, changed: bool = False) -> Iterator[Callable[[str], float]]:
        """Yield the function that runs a load in a new process."""
        if self._filled.exists():
            shutil.rmtree(self._data, ignore_errors=True)
            shutil.copytree(self._filled, self._data)
        environment = {**os.environ, "PYTHONPATH": str(ROOT), "SCHEDULER_RECORDS": self._kind}
        environment["SCHEDULER_FURTHER_FIELD"] = "yes" if changed else ""
        module = "benchmarks.library.records.member"
        process = subprocess.Popen(
            [sys.executable, "-m", module, str(self._data), *self._arguments],
            cwd=self._tree,  # it comes first on Python's path
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # the end of its input stops it
        )

        def run(load: str) -> float:
            print(load, file=process.stdin, flush=True)
            if process.stdout and (line := process.stdout.readline()):
                return float(line)
            raise click.ClickException(f"the member of {self._tree} has failed in {load!r}")

        with process:
            yield run


def measure(subjects: Sequence[Subject], turns: int) -> None:
    """Add the samples of all loads. The order of the subjects alternates."""
    for subject in subjects:
        subject.fill()
    with ExitStack() as running:
        members = [(subject, running.enter_context(subject.member())) for subject in subjects]
        for load, (_, run) in product(("start", *CALLS), members):
            run(load)
        for _ in range(turns):
            for load, (subject, run) in product(CALLS, members):
                subject.samples[load].append(run(load))
            members.reverse()
    for _ in range(0, turns, TURNS_PER_START):
        for subject in subjects:
            with subject.member(changed=True) as run:
                subject.samples["start"].append(run("start"))
        subjects = subjects[::-1]


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--kind", "kinds", type=click.Choice(KINDS), multiple=True, default=KINDS)
@click.option("--rows", type=click.IntRange(min=PAGE_ROWS), default=5000, help="Rows of the table.")
@click.option("--turns", type=click.IntRange(min=1), default=15)
@against_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    kinds: Sequence[str], rows: int, turns: int, trees: Sequence[Path], markdown: bool
) -> None:
    """Measure the CPU time of a job scheduler whose nested records are in a Table."""
    end_on_signals()
    columns = []
    for kind in kinds:
        with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
            subjects = [
                Subject(tree, kind, rows, Path(directory, str(place)))
                for place, tree in enumerate(trees)
            ]
            measure(subjects, turns)
        by_load = ([subject.samples[load] for subject in subjects] for load in LOADS)
        columns.append([with_ratio("{:,.0f}", *samples) for samples in by_load])
    about = f"CPU µs with {rows:,} rows; medians of {turns} turns"
    about += RATIO_NOTE if len(trees) > 1 else ""
    lines = tuple(zip(LOADS.values(), *columns, strict=True))
    Sheet(("load", *kinds), lines, 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
