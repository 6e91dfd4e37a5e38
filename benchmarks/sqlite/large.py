"""Measures memory, restarts and new members with a large database.

One member fills the database, and two others join it while writes continue. It needs five times
the size of the database in the temporary directory.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from benchmarks.interrupts import end_on_signals
from benchmarks.sqlite.processes import RAFTYARD, MemberProcess, three_members
from benchmarks.tables import Sheet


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


def seconds_for(member: MemberProcess, *request: object) -> str:
    began_s = time.monotonic()
    if not member.pid:
        member.start()
    member.ask(*request)
    return f"{time.monotonic() - began_s:.2f}"


def measure(gigabytes: float, rate: float) -> Iterator[tuple[str, str]]:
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
        yield "writes meanwhile, 1/s", f"{achieved:.0f}"
        yield "longest write, s", f"{longest_s:.2f}"
        yield "CREATE INDEX, s", seconds_for(first, "build_index")
        last_rows = {member.ask("last_row") for member in members}
        problems = [problem for member in members for problem in member.ask("problems")]
        if len(last_rows) > 1 or problems:
            raise click.ClickException(f"the last rows are {last_rows}; problems: {problems}")
        yield "elections", str(first.ask("term") - term)
    yield "most private memory of a member, MB", f"{max(memory) * 1024 / 1e6:.0f}"


@click.command(
    help=__doc__, context_settings={"help_option_names": ["-h", "--help"], "show_default": True}
)
@click.option(
    "--gigabytes", "sizes", type=click.FloatRange(min=0.001), multiple=True, default=[0.5, 5]
)
@click.option("--rate", type=click.FloatRange(min=1), default=200, help="Writes per second.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(sizes: Sequence[float], rate: float, markdown: bool) -> None:
    end_on_signals()
    rows: dict[str, tuple[str, ...]] = {}
    for size in sizes:
        for name, figure in measure(size, rate):
            click.echo(f"{size:g} GB: {name}: {figure}", err=True)
            rows[name] = (*rows.get(name, (name,)), figure)
    headings = ("", *(f"{size:g} GB" for size in sizes))
    Sheet(headings, tuple(rows.values()), 1, ()).show("Rows of 1 KB", markdown=markdown)


if __name__ == "__main__":
    main()
