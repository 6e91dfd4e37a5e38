"""Compares three members of ``Database`` with three of dqlite.

Both acknowledge a write when a majority has synced it, and the callers run in the leader's process.
dqlite's leader answers reads without asking a majority, so its two rows of reads are the same.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Final

import click

from benchmarks.common.counts import counts
from benchmarks.common.figures import cpu_seconds
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.library.sqlite.processes import RAFTYARD, MemberProcess, three_members
from benchmarks.library.sqlite.spread import spread

LOADS: Final = {
    "inserts": "inserts",
    "transactions": "transactions of five statements",
    "reads": "reads by key",
    "local_reads": "serializable reads",
}
LONG_INSERTS: Final = (1_000, 10_000)
PACKAGES: Final = "libdqlite-dev libraft-dev libsqlite3-dev golang-github-canonical-go-dqlite-dev"


def build_dqlite(directory: str) -> str:
    program, source = f"{directory}/dqlite", Path(__file__).with_name("dqlite.go")
    variables = {
        "GO111MODULE": "off",
        "GOPATH": "/usr/share/gocode",
        "GOFLAGS": "",
        "CGO_LDFLAGS_ALLOW": "-Wl,-z,now",
    }
    try:
        command = ["go", "build", "-tags", "libsqlite3", "-o", program, str(source)]
        subprocess.run(command, env=os.environ | variables, check=True, timeout=900)
    except (OSError, subprocess.SubprocessError) as error:
        raise click.ClickException(f"dqlite needs Go and Debian's {PACKAGES}: {error}") from None
    return program


def prepare(members: Sequence[MemberProcess]) -> None:
    for member in members:
        member.start()
        member.ask("ready")
    members[0].ask("prepare")


def measure(
    program: Sequence[str], loads: Sequence[str], callers: Sequence[int], seconds: float
) -> Iterator[tuple[str, float, float]]:
    """Yield the name of each load, its rate, and the CPU time of all members per call."""
    with three_members(program) as members:
        prepare(members)
        pids = [member.pid for member in members]
        members[0].ask("inserts", 1, seconds / 10)  # the other loads need rows
        for load in loads:
            for count in callers:
                members[0].ask(load, count, seconds / 10)
                before_s = cpu_seconds(pids)
                calls, took_s = members[0].ask(load, count, seconds)
                cpu_s = cpu_seconds(pids) - before_s
                yield f"{LOADS[load]}, {count}", calls / took_s, cpu_s / calls


def show_long_transactions(rounds: int, *, markdown: bool) -> None:
    """Show that the time of a transaction is linear in its statements."""
    with three_members(RAFTYARD) as members:
        prepare(members)
        times = [
            [members[0].ask("long_transaction", inserts) for inserts in LONG_INSERTS]
            for _ in range(rounds)
        ]
    short, long = zip(*times, strict=True)
    ratios = [second / first for first, second in times]
    headings = ("load", *(f"{inserts:,} inserts, s" for inserts in LONG_INSERTS), "ratio")
    row = "one transaction", spread(short, ".2f"), spread(long, ".2f"), spread(ratios, ".1f")
    Sheet(headings, (row,), 1, ()).show(
        "While four writers wait and another machine applies commands", markdown=markdown
    )


@click.command(
    help=__doc__, context_settings={"help_option_names": ["-h", "--help"], "show_default": True}
)
@click.option(
    "--load", "loads", type=click.Choice([*LOADS]), multiple=True, help="Measure only this load."
)
@click.option("--callers", callback=counts, default="1,64", help="Concurrent callers.")
@click.option("--seconds", type=click.FloatRange(min=0.1), default=2.0, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=5)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    loads: Sequence[str], callers: Sequence[int], seconds: float, rounds: int, markdown: bool
) -> None:
    end_on_signals()
    figures: dict[str, list[list[list[float]]]] = defaultdict(lambda: [[], []])
    with tempfile.TemporaryDirectory() as directory:
        programs: list[Sequence[str]] = [RAFTYARD, [build_dqlite(directory)]]
        for round_ in range(rounds):
            for system in (1, 0) if round_ % 2 else (0, 1):
                for load, *measured in measure(
                    programs[system], loads or [*LOADS], callers, seconds
                ):
                    figures[load][system].append(measured)
    rows = []
    for load, by_system in figures.items():
        ours, theirs = ([rate for rate, _ in each] for each in by_system)
        ratios = [one / other for one, other in zip(ours, theirs, strict=True)]
        cpu = " / ".join(f"{1e6 * median(cpu_s for _, cpu_s in each):,.0f}" for each in by_system)
        rows.append(
            (load, spread(ours, ",.0f"), spread(theirs, ",.0f"), spread(ratios, ".2f"), cpu)
        )
    headings = ("load, callers", "Raftyard, 1/s", "dqlite, 1/s", "ratio", "CPU per call, µs")
    Sheet(headings, tuple(rows), 1, ()).show(
        f"Median (lowest to highest) of {rounds} rounds of {seconds:g} s", markdown=markdown
    )
    if not loads:
        show_long_transactions(rounds, markdown=markdown)


if __name__ == "__main__":
    main()
