"""``chaos explore``: model-checks the Raft core."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from itertools import repeat
from typing import Final

import attrs
import click

from chaos.sim.modelcheck.search import SCOPES, Scope, Search, SearchResult
from chaos.sim.pool import jobs_option, map_in_processes

STATES: Final = 1_000_000


@click.command()
@click.option(
    "--scope",
    "names",
    type=click.Choice([scope.name for scope in SCOPES]),
    multiple=True,
    help="Scope to search. Can be repeated [default: all scopes].",
)
@click.option(
    "--states",
    type=click.IntRange(min=1),
    default=STATES,
    help="Stop after this many distinct states, divided among the scopes.",
)
@click.option("--time-limit", type=click.FloatRange(min=1), help="Stop after this many seconds.")
@jobs_option
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def explore(
    names: Sequence[str], states: int, time_limit: float | None, jobs: int, as_json: bool
) -> None:
    """Model-check the Raft core: visit all states that a small cluster can reach.

    A scope limits the search to three members, a few terms and entries, and a fixed number of
    faults: lost, duplicated and reordered messages, and crashes that lose unsynced data. Raft's
    invariants are checked in every distinct state.

    \b
    Examples:
      chaos explore --time-limit 120
      chaos explore --scope repair --states 5000000 --jobs 1
    """
    scopes = [scope for scope in SCOPES if not names or scope.name in names]
    jobs = min(jobs, len(scopes))
    scope_limit_s = None if time_limit is None else time_limit * jobs / len(scopes)
    began = time.monotonic()
    results: list[SearchResult] = []
    limits = repeat(states // len(scopes) + 1), repeat(scope_limit_s)
    try:
        for result in map_in_processes(jobs, search, scopes, *limits):
            results.append(result)
            if not as_json:
                _print(result)
    except KeyboardInterrupt:
        raise click.Abort from None
    violations = sum(bool(result.violation) for result in results)
    verdict = "violated" if violations else "ok"
    total = sum(result.states for result in results)
    if as_json:
        document = {
            "verdict": verdict,
            "states": total,
            "scopes": [attrs.asdict(result) for result in results],
        }
        click.echo(json.dumps(document, indent=2))
    else:
        took = time.monotonic() - began
        click.echo(f"{total:,} distinct states in {took:.0f} s, {violations} violations")
        click.echo(f"verdict {verdict}")
    sys.exit(1 if violations else 0)


def search(scope: Scope, states_max: int, time_limit_s: float | None) -> SearchResult:
    return Search(scope).run(states_max, time_limit_s)


def _print(result: SearchResult) -> None:
    rate = result.states / result.seconds if result.seconds else 0
    click.echo(
        f"{result.scope}: {result.states:,} distinct states "
        f"({'all' if result.complete else 'not all'}), {result.transitions:,} transitions, "
        f"{result.depth} events deep, {result.steps:,} distinct steps of a member; "
        f"{result.seconds:.0f} s, {rate:,.0f} states a second"
    )
    if result.violation:
        click.echo(f"violated: {result.violation}, after")
        for number, event in enumerate(result.path, 1):
            click.echo(f"  {number:3} {event}")
