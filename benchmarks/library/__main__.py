"""Runs a replicated counter on three processes with each library, and prints one table."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

import click

from benchmarks.common.counts import counts
from benchmarks.common.figures import median, ratio
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.processes import GroupFailed
from benchmarks.common.tables import Sheet, number
from benchmarks.library.member import RAFTYARD
from benchmarks.library.scenarios import (
    CHECKOUT,
    DRAGONBOAT,
    GO_PROGRAMS,
    HASHICORP,
    OTHER_PYTHON,
    SCENARIOS,
    Run,
)

PYSYNCOBJ: Final = (
    "PySyncObj",
    "PySyncObj, journal",
    "PySyncObj, tuned",
    "PySyncObj, tuned, journal",
)
SYSTEMS: Final = (RAFTYARD, *GO_PROGRAMS, *PYSYNCOBJ)
PEERS: Final = {
    HASHICORP: (HASHICORP,),
    DRAGONBOAT: (DRAGONBOAT,),
    "the best PySyncObj": PYSYNCOBJ,
    CHECKOUT: (CHECKOUT,),
    OTHER_PYTHON: (OTHER_PYTHON,),
}

Figures = Mapping[str, Mapping[str, list[float]]]
"""The figure of each round, by row and system."""


def tabulate(figures: Figures, systems: Sequence[str], failures: Sequence[str]) -> Sheet:
    """Return medians with their ranges, and the ratio of Raftyard to each kind of peer."""
    peers = {name: group for name, group in PEERS.items() if {*group} & {*systems}}
    rows = []
    for row, by_system in figures.items():
        cells = [_with_range(by_system[system]) for system in systems]
        for group in peers.values():
            medians = filter(None, (median(by_system[system]) for system in group))
            best = (max if row.endswith("/s") else min)(medians, default=None)
            cells.append(number(ratio(median(by_system[RAFTYARD]), best), ".2f"))
        rows.append((row, *cells))
    headings = ("callers", *systems, *(f"ratio to {name}" for name in peers))
    return Sheet(headings, tuple(rows), 1, tuple(failures))


def _with_range(figures: list[float]) -> str:
    text = number(median(figures), ",.0f")
    return f"{text} ({min(figures):,.0f} to {max(figures):,.0f})" if len(figures) > 1 else text


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--system", "systems", type=click.Choice(SYSTEMS), multiple=True, default=SYSTEMS)
@click.option(
    "--scenario", "scenarios", type=click.Choice([*SCENARIOS]), multiple=True, default=[*SCENARIOS]
)
@click.option(
    "--checkout",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="Also measure the Raftyard in this directory.",
)
@click.option(
    "--python",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Also measure Raftyard on this interpreter, which needs the library's dependencies.",
)
@click.option("--callers", callback=counts, default="1,64,1000", help="Concurrent callers.")
@click.option(
    "--sync-delay-ms", type=click.FloatRange(min=0), default=0, help="Added to each sync."
)
@click.option("--seconds", type=click.FloatRange(min=0.1), default=2.0, help="Of a measurement.")
@click.option("--rounds", type=click.IntRange(min=1), default=5)
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    systems: Sequence[str],
    scenarios: Sequence[str],
    checkout: Path | None,
    python: Path | None,
    callers: Sequence[int],
    sync_delay_ms: float,
    seconds: float,
    rounds: int,
    markdown: bool,
) -> None:
    """Compare Replica with its peers. "tuned" sends each command at once and reconnects sooner."""
    end_on_signals()
    systems, failures = [*systems], []
    if checkout is not None:
        if not (checkout / "consensus/__init__.py").is_file():
            raise click.BadParameter("it has no package consensus", param_hint="--checkout")
        systems.insert(1, CHECKOUT)
    if python is not None:
        systems.insert(1, OTHER_PYTHON)
    for system, program in GO_PROGRAMS.items():
        if system in systems and not program.exists():
            systems.remove(system)
            failures.append(f"{system} was not measured: `make bench-setup` builds it")
    figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    for round_ in range(rounds):
        for scenario in scenarios:
            for system in systems[:: -1 if round_ % 2 else 1]:
                click.echo(f"measuring {system}: {scenario}", err=True)
                run = Run(system, callers, seconds, sync_delay_ms, checkout, python)
                try:
                    for row, figure in SCENARIOS[scenario](run):
                        figures[row][system] += [] if figure is None else [figure]
                except GroupFailed as error:
                    failures.append(f"{system} failed in one round: {str(error)[-200:]}")
    about = (
        f"Medians and ranges of {rounds} rounds of {seconds:g} s; CPU of all members per command"
        ". Ratios are Raftyard ÷ the other: higher is better for rates, and lower for times"
    )
    tabulate(figures, systems, failures).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
