"""``chaos mutants``: puts known bugs into the product, one at a time, and reports what finds each.

A mutant replaces a piece of a function's text. The table of mutants, and the tests that find them,
are in the tests of a checkout (``tests/consensus/raft/mutants``). The simulator and the model
checker search for each as well, within a limit of seeds and states.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Sequence
from itertools import repeat
from pathlib import Path
from typing import Final

import attrs
import click

from chaos.mutants.checkout import MUTANTS_MODULE, has_checkout, module_of_tests
from chaos.mutants.replayed import run_replayed
from chaos.mutants.shrunk import run_shrunk
from chaos.sim.cli import refuse_options
from chaos.sim.modelcheck.search import SCOPES, Search
from chaos.sim.options import profile_of
from chaos.sim.pool import jobs_option, map_in_processes
from chaos.sim.runner import run_seed
from consensus.runtime.logs import without_log_lines

SEEDS: Final = 30
STATES: Final = 5_000
ERROR_CHARS_MAX: Final = 110


@click.command(hidden=not has_checkout())
@click.argument("names", nargs=-1)
@click.option("--seeds", type=click.IntRange(min=0), default=SEEDS)
@click.option(
    "--seconds",
    type=click.FloatRange(min=10, max=3600),
    default=20.0,
    help="Simulated duration of each seed's run.",
)
@click.option(
    "--states",
    type=click.IntRange(min=0),
    default=STATES,
    help="Number of states to check in each model checker scope; 0 skips model checking.",
)
@click.option(
    "--tests/--no-tests",
    default=True,
    help="Also run the test that the table lists for each mutant.",
)
@click.option(
    "--replayed",
    is_flag=True,
    help="Replay bugs from real systems instead. Each script must pass on the unchanged code and "
    "fail with its mutant.",
)
@click.option(
    "--shrink",
    is_flag=True,
    help="Search with the simulator alone, and shrink each seed that finds a bug.",
)
@jobs_option
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the table to this file.",
)
def mutants(
    names: Sequence[str],
    seeds: int,
    seconds: float,
    states: int,
    tests: bool,
    replayed: bool,
    shrink: bool,
    jobs: int,
    out: Path | None,
) -> None:
    """Inject known bugs (mutants) into Raftyard, and show which checks find them.

    Run this command in a source checkout. If you give NAMES, only mutants whose name contains one
    of them run. With --replayed, NAMES select scripts by name or by issue, such as etcd#15271.

    Exit status: 0 if every mutant was found (with --shrink: if every failing seed was shrunk to a
    short schedule), 1 if not, 2 if nothing could be run.
    """
    if replayed:
        refuse_options("--replayed: scripts do not search", "seeds", "seconds", "states", "tests")
        refuse_options("--replayed: a script is short already", "shrink")
        sys.exit(0 if run_replayed(names, jobs, out) else 1)
    chosen = [
        mutant.name
        for mutant in module_of_tests(MUTANTS_MODULE).MUTANTS
        if not names or any(part in mutant.name for part in names)
    ]
    if not chosen:
        raise click.UsageError(f"no mutant has a name with {' or '.join(names)} in it")
    if shrink:
        refuse_options("--shrink: only the simulator's seeds can be shrunk", "states", "tests")
        sys.exit(0 if run_shrunk(chosen, range(seeds), seconds, jobs, out) else 1)
    effort = Effort(seeds, seconds, states, tests)
    rows = []
    for row in map_in_processes(jobs, judge, chosen, repeat(effort)):
        rows.append(row)
        test = row.test and f"test {row.test}"
        found = "; ".join(filter(None, (test, row.simulated, row.checked)))
        click.echo(f"{row.name}: {found or 'SURVIVED'}")
        if out is not None:  # after each row, as the command may be interrupted
            out.write_text(markdown(rows, effort), encoding="utf-8")
    click.echo(_summary(rows))
    sys.exit(0 if all(row.test or row.simulated or row.checked for row in rows) else 1)


@attrs.frozen(slots=True)
class Effort:
    """Limits of the search for one mutant: seeds, their virtual time, and states in each scope."""

    seeds: int
    seconds: float
    states: int
    tests: bool


@attrs.define(slots=True)
class Row:
    """What finds one mutant: a test, a seed of the simulator, the model checker. Empty: nothing."""

    name: str
    target: str
    test: str = ""
    simulated: str = ""
    checked: str = ""
    seeds: int = 0
    """The number of seeds that were run."""


@without_log_lines()
def judge(name: str, effort: Effort) -> Row:
    """Search for one mutant by all means that ``effort`` allows."""
    table = module_of_tests(MUTANTS_MODULE)
    (mutant,) = [each for each in table.MUTANTS if each.name == name]
    row = Row(name, mutant.target)
    if effort.tests:
        with tempfile.TemporaryDirectory(prefix="chaos-mutants-") as directory:
            try:
                if table.found_by_test(mutant, Path(directory)):
                    row.test = mutant.killer
            except Exception as error:  # the test fails without the mutant, and proves nothing
                click.echo(f"{mutant.killer} fails without the bug: {_short(error)}", err=True)
    with table.applied(mutant):
        while row.seeds < effort.seeds and not row.simulated:
            result = run_seed(row.seeds, effort.seconds, profile=profile_of(row.seeds))
            row.simulated = result.error and f"seed {row.seeds}: {_short(result.error)}"
            row.seeds += 1
        if ".raft." in mutant.target and effort.states:
            row.checked = _check_model(effort.states)
    return row


def _check_model(states_max: int) -> str:
    """Return the first violation that the model checker finds, or ""."""
    states = 0
    for scope in SCOPES:
        try:
            result = Search(scope).run(states_max)
        except Exception as error:  # a mutant may break the core in any way: this finds it, too
            return f"{scope.name}: {_short(f'{type(error).__name__}: {error}')}"
        states += result.states
        if result.violation:
            return f"{states:,} states, {scope.name}: {_short(result.violation)}"
    return ""


def markdown(rows: Sequence[Row], effort: Effort) -> str:
    lines = [
        f"| {row.name} | `{row.target.partition(':')[2]}` "
        f"| {'`' + row.test.partition(':')[2] + '`' if row.test else '–'} "
        f"| {row.simulated or '–'} | {row.checked or '–'} |\n"
        for row in rows
    ]
    return f"""# Known bugs, and what finds them

Each row is a bug put into the engine on purpose. The test is the one of the suite that fails with
it. The simulator had {effort.seeds} seeds of {effort.seconds:g} simulated seconds each, the model
checker {effort.states:,} states in each scope (for the core's bugs only). A dash: not found within
these limits.
Made by `chaos mutants --out FILE`.

{_summary(rows)}

| bug | in | test | simulator | model checker |
|---|---|---|---|---|
{"".join(lines)}"""


def _summary(rows: Sequence[Row]) -> str:
    survivors = [row.name for row in rows if not (row.test or row.simulated or row.checked)]
    return (
        f"{len(rows)} bugs: {sum(bool(row.test) for row in rows)} found by the tests, "
        f"{sum(bool(row.simulated) for row in rows)} by the simulator, "
        f"{sum(bool(row.checked) for row in rows)} by the model checker "
        f"({sum(bool(row.simulated or row.checked) for row in rows)} by one of these two); "
        f"{'not found: ' + ', '.join(survivors) if survivors else 'none survives'}."
    )


def _short(text: object) -> str:
    line = str(text).splitlines()[0].replace("|", "/")
    return line if len(line) <= ERROR_CHARS_MAX else line[: ERROR_CHARS_MAX - 3] + "..."
