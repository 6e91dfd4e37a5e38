"""``chaos mutants --replayed``: replays bugs of real systems.

Each bug has a script and a mutant in the tests of a checkout (``tests/replayed``). The script
passes on the product, and fails with the mutant, with which the basic operations still work.
"""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

import attrs
import click

from chaos.mutants.checkout import module_of_tests
from chaos.sim.pool import map_in_processes
from consensus.runtime.logs import without_log_lines

TABLE_MODULE: Final = "tests.replayed.table"
JUDGE_MODULE: Final = "tests.replayed.bug"
HEADING: Final = """# Bugs of real systems, replayed

Each row is a bug that a real system had. A script in `tests/replayed` reproduces the scenario with
this project's classes and asserts the guarantee that was broken. It passes on the current code and
fails with a mutant that has the same fault; basic operations (elect, write, read, restart, watch)
still work with the mutant. The last column is the script's message. The reports have the details.

Made by `chaos mutants --replayed --out tests/replayed/REPLAYED_BUGS.md`.

"""
COLUMNS: Final = """

| real bug | what was broken | guarantee | script | mutant | failure with the mutant |
|---|---|---|---|---|---|
"""


@attrs.frozen(slots=True)
class Replay:
    """The result of one script: its lines for the terminal and the document, and its reports."""

    name: str
    text: str
    row: str
    reports: int
    is_valid: bool


def run_replayed(names: Sequence[str], jobs: int, out: Path | None) -> bool:
    """Run the scripts whose name or issue contains one of ``names``; return whether all are valid.

    Raises:
        click.UsageError: the working directory is no checkout, or no script has such a name.
    """
    chosen = [
        bug.name
        for bug in module_of_tests(TABLE_MODULE).BUGS
        if not names or any(part in text for part in names for text in (bug.name, *_reports(bug)))
    ]
    if not chosen:
        raise click.UsageError(f"no replayed bug is called {' or '.join(names)}")
    replays = []
    for replay in map_in_processes(jobs, run_script, chosen):
        replays.append(replay)
        click.echo(replay.text)
    invalid = [replay.name for replay in replays if not replay.is_valid]
    result = "each passes on the current code and fails with its mutant"
    summary = (
        f"{len(replays)} scripts for {sum(replay.reports for replay in replays)} reports: "
        f"{'unexpected results: ' + ', '.join(invalid) if invalid else result}."
    )
    click.echo(summary)
    if out is not None:
        rows = "".join(f"{replay.row}\n" for replay in replays)
        out.write_text(f"{HEADING}{summary}{COLUMNS}{rows}", encoding="utf-8")
    return not invalid


def _reports(bug: Any) -> list[str]:
    return [source.title for source in bug.sources]


def run_script(name: str) -> Replay:
    (bug,) = [each for each in module_of_tests(TABLE_MODULE).BUGS if each.name == name]
    with tempfile.TemporaryDirectory(prefix="chaos-replayed-") as directory, without_log_lines():
        verdict = module_of_tests(JUDGE_MODULE).judge(bug, Path(directory))
    reports = _reports(bug)
    problems = "; ".join(verdict.problems)
    text = f"{name} ({', '.join(reports)}): {problems or f'ok, with the mutant: {verdict.mutant}'}"
    return Replay(name, text, row(bug, verdict), len(reports), not problems)


def row(bug: Any, verdict: Any) -> str:
    """Return the document's row for a ``tests.replayed.bug.ReplayedBug`` and its ``Verdict``."""
    cells = (
        ", ".join(f"[{source.title}]({source.url})" for source in bug.sources),
        bug.story,
        bug.promise,
        f"`{bug.name}`",
        f"{bug.mutant.name} (`{bug.mutant.target.partition(':')[2]}`)",
        "; ".join(verdict.problems) or verdict.mutant,
    )
    return f"| {' | '.join(cell.replace('|', '/') for cell in cells)} |"
