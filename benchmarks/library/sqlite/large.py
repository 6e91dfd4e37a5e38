"""Measures memory, restarts and new members with a large database.

One member fills the database, and two others join it while writes continue. It needs five times
the size of the database in the temporary directory.
"""

from __future__ import annotations

import re
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.library.sqlite.processes import RAFTYARD, MemberProcess, three_members
from benchmarks.library.sqlite.spread import spread


@contextmanager
def private_memory(members: Sequence[MemberProcess]) -> Iterator[set[int]]:
    """Yield samples of the members' anonymous resident memory in KiB, taken every 50 ms."""
    samples: set[int] = set()
    ended = threading.Event()

    def sample() -> None:
        while not ended.wait(0.05):
            for member in members:
                with suppress(OSError):
                    status = Path(f"/proc/{member.pid}/status").read_text()
                    samples.update(map(int, re.findall(r"RssAnon:\s*(\d+)", status)))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        ended.set()
        thread.join()


def seconds_for(member: MemberProcess, *request: object) -> float:
    began_s = time.monotonic()
    if not member.pid:
        member.start()
    member.ask(*request)
    return time.monotonic() - began_s


def measure(gigabytes: float, rate: float) -> Iterator[tuple[str, float]]:
    with three_members(RAFTYARD) as members, private_memory(members) as memory:
        first, second, third = members
        first.start()
        first.ask("prepare")
        yield "fill, s", seconds_for(first, "fill", gigabytes * 1e9)
        term = first.ask("term")
        first.ask("start_writing", rate)
        yield "second member joins, s", seconds_for(second, "ready")
        yield "third member joins, s", seconds_for(third, "ready")
        second.kill()
        yield "start after kill -9 to first linearizable read, s", seconds_for(second, "last_row")
        achieved, longest_s = first.ask("stop_writing")
        yield "writes meanwhile, 1/s", achieved
        yield "longest write, s", longest_s
        yield "CREATE INDEX, s", seconds_for(first, "build_index")
        last_rows = {member.ask("last_row") for member in members}
        problems = [problem for member in members for problem in member.ask("problems")]
        if len(last_rows) > 1 or problems:
            raise click.ClickException(f"the last rows are {last_rows}; problems: {problems}")
        yield "elections", first.ask("term") - term
    yield "most private memory of a member, MB", max(memory) * 1024 / 1e6


@click.command(
    help=__doc__, context_settings={"help_option_names": ["-h", "--help"], "show_default": True}
)
@click.option(
    "--gigabytes", "sizes", type=click.FloatRange(min=0.001), multiple=True, default=[0.5, 5]
)
@click.option("--rate", type=click.FloatRange(min=1), default=200, help="Writes per second.")
@click.option("--rounds", type=click.IntRange(min=1), default=1, help="The sizes alternate.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(sizes: Sequence[float], rate: float, rounds: int, markdown: bool) -> None:
    end_on_signals()
    figures: dict[str, dict[float, list[float]]] = defaultdict(lambda: defaultdict(list))
    for size in [*sizes] * rounds:
        for name, figure in measure(size, rate):
            click.echo(f"{size:g} GB: {name}: {figure:.2f}", err=True)
            figures[name][size].append(figure)
    rows = tuple(
        (name, *(spread(by_size[size], ".2f" if name.endswith(", s") else ".0f") for size in sizes))
        for name, by_size in figures.items()
    )
    headings = ("", *(f"{size:g} GB" for size in sizes))
    Sheet(headings, rows, 1, ()).show(
        f"Rows of 1 KB; median (lowest to highest) of {rounds} rounds", markdown=markdown
    )


if __name__ == "__main__":
    main()
