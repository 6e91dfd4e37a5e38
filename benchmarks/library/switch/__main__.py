"""Measures the longest wait of a command while three members get a new release of the shop."""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from itertools import product
from pathlib import Path
from statistics import median
from typing import Final

import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import ROOT
from benchmarks.common.releases import against_option
from benchmarks.common.tables import NOTHING, Sheet
from benchmarks.library.switch.deployment import Case, deployed
from benchmarks.library.switch.shop import ShopRelease
from benchmarks.library.switch.states import State, provide_backup, version_of

ROWS_MAX: Final = 10_000_000
MEMBERS: Final = 3
TITLES: Final = {
    Case.CODE: "changed code",
    Case.FIELD: "a new field",
    Case.MIGRATION: "a migration",
    Case.FAILING: "a failing early trial",
    Case.RESTART: "none; one member restarts",
}


def first_release(tree: Path) -> ShopRelease:
    return ShopRelease(auto_switch=tree == ROOT)


def measure(
    directory: Path, tree: Path, state: State, cases: Sequence[Case], leader_places: Sequence[int]
) -> dict[Case, float]:
    """Return the median of the longest waits in each case, with the packages in ``tree``."""
    release = first_release(tree)
    waits_s: dict[Case, list[float]] = {
        case: [] for case in cases if release.auto_switch or case is not Case.FAILING
    }
    backup = provide_backup(directory, tree, release, state)
    logs = Path(tempfile.mkdtemp(prefix="run-", dir=directory), backup.stem)
    with deployed(logs, tree, release, backup) as deployment:
        for place, case in product(leader_places, waits_s):
            began_s = time.monotonic()
            call = deployment.measure(case, place)
            waits_s[case].append(call.wait_s)
            click.echo(
                f"{version_of(tree)}, {state}, {case}, leader {place}: {call.wait_s:.2f} s "
                f"from {datetime.fromtimestamp(call.began):%T.%f}; "
                f"the case took {time.monotonic() - began_s:.0f} s",
                err=True,
            )
    return {case: median(each) for case, each in waits_s.items()}


def cells(wait_s: float, others_s: Sequence[float | None]) -> Iterator[str]:
    yield f"{wait_s:.2f} s"
    for other_s in others_s:
        yield NOTHING if other_s is None else f"{other_s:.2f} s"
        yield NOTHING if other_s is None else f"{wait_s / other_s:.2f}"


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option(
    "--rows", callback=partial(counts, count_max=ROWS_MAX), default="1000,100000", help="Orders."
)
@click.option("--timers", "has_timers", is_flag=True, help="Give each order a pending timer.")
@click.option(
    "--case",
    "cases",
    type=click.Choice([case.value for case in Case]),
    multiple=True,
    default=[Case.CODE.value, Case.FIELD.value],
    help="What the release changes. Can be repeated.",
)
@click.option(
    "--leader",
    "leader_places",
    callback=partial(counts, count_max=MEMBERS),
    default="1,2,3",
    help="The leader's place in the order of the restarts, for each round.",
)
@click.option(
    "--directory",
    type=click.Path(file_okay=False, resolve_path=True, path_type=Path),
    help="Keep the states there for later runs, and the logs.",
)
@click.option("--prepare", "only_prepares", is_flag=True, help="Only build the states.")
@against_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    rows: Sequence[int],
    has_timers: bool,
    cases: Sequence[str],
    leader_places: Sequence[int],
    directory: Path | None,
    only_prepares: bool,
    trees: Sequence[Path],
    markdown: bool,
) -> None:
    """Measure how long commands wait in a rolling restart with auto_switch=True.

    Each restart waits for readiness. With --against, the other release begins a switch first.
    """
    if only_prepares and directory is None:
        raise click.UsageError("--prepare needs --directory")
    end_on_signals()
    states = [State(count, has_timers) for count in rows]
    lines = []
    with ExitStack() as cleanup:
        if directory is None:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-")))
        directory.mkdir(parents=True, exist_ok=True)
        for state, tree in product(states, trees):
            provide_backup(directory, tree, first_release(tree), state)
        if only_prepares:
            return
        chosen = [Case(case) for case in cases]
        for state in states:
            ours, *others = (measure(directory, it, state, chosen, leader_places) for it in trees)
            for case, wait_s in ours.items():
                others_s = [other.get(case) for other in others]
                lines.append((str(state), TITLES[case], *cells(wait_s, others_s)))
    columns = ["orders", "change", "rolling restart"]
    for tree in trees[1:]:
        columns += f"{version_of(tree)}, Begin first", "ratio"
    about = f"The longest wait of a command, with three members; rounds: {len(leader_places)}"
    Sheet(tuple(columns), tuple(lines), 2).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
