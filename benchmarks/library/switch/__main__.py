"""Measures the longest wait of a command while three members get a new release of the shop."""

from __future__ import annotations

import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from datetime import datetime
from functools import partial
from itertools import product
from pathlib import Path
from typing import Final, NamedTuple

import click

from benchmarks.common.counts import counts
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.releases import RATIO_NOTE, against_option, with_ratio
from benchmarks.common.tables import Sheet
from benchmarks.library.switch.deployment import Case, deployed
from benchmarks.library.switch.shop import ShopRelease
from benchmarks.library.switch.states import State, provide_backup, version_of

ROWS_MAX: Final = 10_000_000
MEMBERS: Final = 3
FIRST_RELEASE: Final = ShopRelease(auto_switch=True)
COLUMNS: Final = ("orders", "change", "wait", "peak memory")
TITLES: Final = {
    Case.CODE: "changed code",
    Case.FIELD: "a new field",
    Case.ROWS: "a row migration",
    Case.MIGRATION: "a general migration",
    Case.FAILING: "a failing early trial",
    Case.RESTART: "none; one member restarts",
}


class Sample(NamedTuple):
    wait_s: float
    memory_mib: float


def measure(
    directory: Path, tree: Path, state: State, cases: Sequence[Case], leader_place: int
) -> Iterator[tuple[Case, Sample]]:
    """Deploy each case to one new group, which runs the packages in ``tree``."""
    backup = provide_backup(directory, tree, FIRST_RELEASE, state)
    logs = Path(tempfile.mkdtemp(prefix="run-", dir=directory), backup.stem)
    with deployed(logs, tree, FIRST_RELEASE, backup) as deployment:
        for case in cases:
            began_s = time.monotonic()
            call = deployment.measure(case, leader_place)
            click.echo(
                f"{version_of(tree)}, {state}, {case}, leader {leader_place}: {call.wait_s:.2f} s "
                f"from {datetime.fromtimestamp(call.began):%T.%f}; "
                f"the case took {time.monotonic() - began_s:.0f} s",
                err=True,
            )
            yield case, Sample(call.wait_s, deployment.peak_memory_mib())


def cells(by_tree: Sequence[Sequence[Sample]]) -> Iterator[str]:
    yield with_ratio("{:.2f} s", *([it.wait_s for it in samples] for samples in by_tree))
    yield with_ratio("{:,.0f} MiB", *([it.memory_mib for it in samples] for samples in by_tree))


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

    Each restart waits for readiness. With --against, the rounds alternate with another release,
    which must be 0.8 or later. It needs Linux.
    """
    if only_prepares and directory is None:
        raise click.UsageError("--prepare needs --directory")
    end_on_signals()
    states = [State(count, has_timers) for count in rows]
    chosen = [Case(case) for case in cases]
    samples = defaultdict(list)
    with ExitStack() as cleanup:
        if directory is None:
            directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-")))
        directory.mkdir(parents=True, exist_ok=True)
        for state, tree in product(states, trees):
            provide_backup(directory, tree, FIRST_RELEASE, state)
        if only_prepares:
            return
        for state, place, tree in product(states, leader_places, trees):
            for case, sample in measure(directory, tree, state, chosen, place):
                samples[state, case, tree].append(sample)
    lines = tuple(
        (str(state), TITLES[case], *cells([samples[state, case, tree] for tree in trees]))
        for state, case in product(states, chosen)
    )
    about = f"The longest wait of a command, with three members; rounds: {len(leader_places)}"
    if len(trees) > 1:
        about += RATIO_NOTE
    Sheet(COLUMNS, lines, 2).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
