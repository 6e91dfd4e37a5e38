"""Measures what it costs that every command is a transaction."""

from __future__ import annotations

import contextlib
import sys
import tempfile
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals, held_back
from benchmarks.common.machine import ROOT
from benchmarks.common.processes import MemberProcess
from benchmarks.common.releases import with_ratio
from benchmarks.common.tables import Sheet
from consensus.launcher.ports import free_addresses

TIMEOUT_S: Final = 60.0
RATES: Final = {
    "counter": "a counter, 64 callers: commands/s",
    "query": "the shop, one reader: queries/s",
    "shop": "the shop, 64 callers: orders/s",
}
FORMS: Final = {
    "one_key": "one key of a dict",
    "pop": "pop from a dict",
    "helper": "a helper gets the dict",
    "no_source": "one key, without source",
}
JOB_FIGURES: Final = {
    "rate": ("64 callers: jobs/s", "{:,.0f}"),
    "cpu_us": ("64 callers: the leader's CPU µs for each job", "{:,.0f}"),
    "ms": ("one caller: ms from the call to the worker", "{:.1f}"),
}


@contextlib.contextmanager
def leader_of_three(tree: Path) -> Iterator[MemberProcess]:
    """Start three members with the library and the shop of a checkout, and yield their leader."""
    addresses, members = free_addresses(3), []
    program = ["env", f"PYTHONPATH={tree}", sys.executable, "-P"]
    program.append(str(Path(__file__).with_name("undo_member.py")))
    with contextlib.ExitStack() as running:
        directory = running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-bench-"))
        with held_back():
            for index, own in enumerate(addresses):
                command = [*program, f"{directory}/{index}", own, *{*addresses} - {own}]
                members.append(MemberProcess(command, Path(directory, f"{index}.log")))
                running.callback(members[-1].stop)
        yield max(members, key=lambda member: member.ask("status", TIMEOUT_S)["leads"])


def compare_jobs(rounds: int, count: int) -> Sheet:
    """Measure ``context.push`` and an event with a relay in turns."""
    samples: dict[str, list[dict[str, float]]] = {"push": [], "relay": []}
    with leader_of_three(ROOT) as leader:
        for round_ in range(rounds):
            for way in [*samples][:: -1 if round_ % 2 else 1]:
                samples[way].append(leader.ask(way, TIMEOUT_S, count=count))
    rows = []
    for key, (row, form) in JOB_FIGURES.items():
        pushed, relayed = ([each[key] for each in way] for way in samples.values())
        rows.append((row, with_ratio(form, pushed, relayed), form.format(median(relayed))))
    return Sheet(("measurement", "context.push", "event and relay"), tuple(rows), 1)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--against",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of another release. The shop of 0.12.0 has atomic=True.",
)
@click.option("--seconds", type=click.FloatRange(min=0.1), default=1.0, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=7)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
@click.option(
    "--jobs", is_flag=True, help="Instead, compare context.push with an event and a relay."
)
def main(against: Path | None, seconds: float, rounds: int, markdown: bool, jobs: bool) -> None:
    """Print the rates of three members, and the CPU time of applying one command."""
    end_on_signals()
    if jobs:
        sheet = compare_jobs(rounds, round(10 * seconds))
        sheet.show("Medians. In parentheses: context.push ÷ event and relay", markdown=markdown)
        return
    trees = [ROOT, against] if against else [ROOT]
    figures: dict[str, list[list[float]]] = defaultdict(lambda: [[] for _ in trees])
    with contextlib.ExitStack() as groups:
        leaders = [groups.enter_context(leader_of_three(tree)) for tree in trees]

        def measure(row: str, what: str, count: int, **details: float) -> None:
            for round_ in range(count):
                for at in range(len(trees))[:: -1 if round_ % 2 else 1]:
                    figures[row][at].append(leaders[at].ask(what, TIMEOUT_S, **details)["figure"])

        for what, row in RATES.items():
            measure(row, what, rounds, seconds=seconds)
        for what, form in FORMS.items():
            for size in 1000, 100_000:
                row = f"{form}, {size:,} records: CPU µs"
                measure(row, what, min(rounds, 3), seconds=seconds / 10, size=size)
    rows = tuple(
        (row, with_ratio("{:,.0f}", *samples), *(f"{median(it):,.0f}" for it in samples[1:]))
        for row, samples in figures.items()
    )
    about = "Medians. In parentheses: this release ÷ the other release"
    headings = ("measurement", "this release", "other release")[: len(trees) + 1]
    Sheet(headings, rows, 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
