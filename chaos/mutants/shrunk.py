"""``chaos mutants --shrink``: measures how short the seeds become on which known bugs are found.

For each mutant the simulator searches for a seed that fails, and shrinks it. The schedule must then
fail in the same way with the mutant, and pass without it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import repeat
from pathlib import Path
from typing import Final

import attrs
import click

from chaos.mutants.checkout import MUTANTS_MODULE, module_of_tests
from chaos.shrink.seeds import failure_of, shrink_seed
from chaos.sim.options import profile_of
from chaos.sim.pool import map_in_processes
from chaos.sim.runner import run_seed
from consensus.runtime.logs import without_log_lines

SECONDS_MAX: Final = 60.0
COLUMNS: Final = """| bug | seed | faults | operations | runs | seconds |
|---|---|---|---|---|---|
"""


@attrs.frozen(slots=True)
class Shrinking:
    """The result for one mutant: its lines for the terminal and the document.

    The document's line is empty if no seed failed. A result is short if few actions remain, which
    were found soon, and show the bug and nothing else.
    """

    text: str
    row: str = ""
    is_short: bool = False


def run_shrunk(
    names: Sequence[str], seeds: Iterable[int], seconds: float, jobs: int, out: Path | None
) -> bool:
    """Shrink the first seed that finds each mutant; return whether all became short."""
    results: list[Shrinking] = []
    for result in map_in_processes(jobs, judge, names, repeat(list(seeds)), repeat(seconds)):
        results.append(result)
        click.echo(result.text)
        if out is not None:  # after each result, as the command may be interrupted
            out.write_text(COLUMNS + "".join(each.row for each in results), encoding="utf-8")
    found = sum(bool(result.row) for result in results)
    short = sum(result.is_short for result in results)
    click.echo(f"{short} of {found} became short; {len(results) - found} were not found")
    return 0 < found == short


@without_log_lines()
def judge(name: str, seeds: Sequence[int], seconds: float) -> Shrinking:
    """Find a seed that fails with a mutant, and shrink it."""
    module = module_of_tests(MUTANTS_MODULE)
    (mutant,) = [each for each in module.MUTANTS if each.name == name]
    with module.applied(mutant):
        for seed in seeds:
            if run_seed(seed, seconds, profile=profile_of(seed)).error:
                break
        else:
            return Shrinking(f"{name}: not found")
        found = shrink_seed(seed, seconds, profile=profile_of(seed))
        with_mutant = failure_of(found.schedule)
    without_mutant = failure_of(found.schedule)
    problem = ""
    if with_mutant.kind != found.error.kind:
        problem = f" replayed: {with_mutant or 'no violation'}"
    elif without_mutant:
        problem = f" replayed without the bug: {without_mutant}"
    faults, operations = len(found.schedule.faults), len(found.schedule.operations)
    is_short = not problem and found.schedule.is_short and found.seconds <= SECONDS_MAX
    return Shrinking(
        f"{name}: seed {seed}, {faults} faults, {operations} operations left in "
        f"{found.seconds:.1f} s{problem}",
        f"| {name} | {seed} ({profile_of(seed)}) | {found.faults_before} → {faults} "
        f"| {found.operations_before} → {operations} | {found.runs} "
        f"| {found.seconds:.1f}{'' if is_short else ' **not short**'} |\n",
        is_short,
    )
