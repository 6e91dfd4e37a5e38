"""Measures a member's start, a switch and the check, also after a change of all rows' class."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.releases import RATIO_NOTE, against_option, with_ratio
from benchmarks.common.tables import Sheet
from consensus.launcher.ports import free_addresses

KINDS: Final = ("dataclass", "pydantic")
TIMEOUT_S: Final = 1800.0


class Step(NamedTuple):
    """An action of ``member``, on a copy of the data that the action ``origin`` has left."""

    action: str
    origin: str = ""
    changes: str = ""
    label: str = "v1"


LOADS: Final = {
    "a start": Step("start", "fill"),
    "a start with a timer for each row": Step("start", "schedule"),
    "a start with a widened field": Step("start", "fill", "widened"),
    "a switch with a widened field": Step("start", "begin", "widened", "v2"),
    "a switch with a new field": Step("start", "begin", "extended", "v2"),
    "a switch with a new field and a migration": Step("start", "begin", "migrated", "v2"),
    "the check of that switch": Step("check", "fill", "migrated", "v2"),
    "a switch with all three": Step("start", "begin", "widened migrated", "v2"),
    "the check with all three": Step("check", "fill", "widened migrated", "v2"),
}


class Member:
    """The stored rows of one member, which runs the packages in ``tree``."""

    def __init__(self, tree: Path, kind: str, rows: int, directory: Path) -> None:
        self._tree = tree
        self._kind = kind
        self._rows = rows
        self._directory = directory
        (self._address,) = free_addresses(1)
        self.run(Step("fill"))
        self.run(Step("schedule", "fill"))
        self.run(Step("begin", "fill"))

    def run(self, step: Step) -> float:
        """Return the CPU microseconds of a step for each row."""
        data = self._directory / step.action
        shutil.rmtree(data, ignore_errors=True)
        if step.origin:
            shutil.copytree(self._directory / step.origin, data)
        variables = {"ORDERS_CHANGES": step.changes, "ORDERS_LABEL": step.label}
        variables |= {"ORDERS_RECORDS": self._kind, "PYTHONPATH": str(ROOT)}
        arguments = step.action, str(data), self._address, str(self._rows)
        done = subprocess.run(
            [sys.executable, "-m", "benchmarks.library.changes.member", *arguments],
            cwd=self._tree,
            env=os.environ | variables,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        if done.returncode:
            raise click.ClickException(f"the member has failed:\n{done.stderr}")
        return float(done.stdout.split()[-1]) * 1e6 / self._rows


def measure(trees: Sequence[Path], kind: str, rows: int, rounds: int) -> list[str]:
    """Return the median cost of each load. The releases take turns."""
    costs_us: dict[str, list[list[float]]] = {load: [[] for _ in trees] for load in LOADS}
    with tempfile.TemporaryDirectory(prefix="raftyard-") as directory:
        members = [Member(it, kind, rows, Path(directory, str(n))) for n, it in enumerate(trees)]
        for _, load, (place, member) in product(range(rounds), LOADS, enumerate(members)):
            cost_us = member.run(LOADS[load])
            costs_us[load][place].append(cost_us)
            click.echo(f"{trees[place].name}, {kind}, {load}: {cost_us:.0f} µs", err=True)
    return [with_ratio("{:.0f}", *costs_us[load]) for load in LOADS]


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rows", type=click.IntRange(min=1), default=50_000, help="Rows of the table.")
@click.option("--rounds", type=click.IntRange(min=1), default=3)
@click.option("--kind", "kinds", type=click.Choice(KINDS), multiple=True, default=KINDS)
@against_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    rows: int, rounds: int, kinds: Sequence[str], trees: Sequence[Path], markdown: bool
) -> None:
    """Measure the CPU time that a changed record class costs a member and the check."""
    end_on_signals()
    columns = [measure(trees, kind, rows, rounds) for kind in kinds]
    about = f"CPU µs for each of {rows:,} rows; medians of {rounds} rounds"
    about += RATIO_NOTE if len(trees) > 1 else ""
    lines = tuple(zip(LOADS, *columns, strict=True))
    Sheet(("load", *kinds), lines, 1).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
