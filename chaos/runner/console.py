"""Output of ``chaos run`` and ``chaos check`` on the terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import rich.box
import rich.console
from rich.markup import escape
from rich.table import Table

from chaos.checkers.expectations import DECLARATIONS, flag_names, not_survived
from chaos.checkers.verdict import Verdict
from chaos.history.format import Outcome
from chaos.report.checks import Report
from chaos.report.guide import CAUSES, guarantee_of
from chaos.report.page import REPORT_NAME
from chaos.runner.cell import CellResult

FINDINGS_SHOWN_MAX: Final = 5
CELL_WIDTH_MAX: Final = 24
_COLOURS: Final = {
    Verdict.OK: "green",
    Verdict.VIOLATED: "bold red",
    Verdict.UNKNOWN: "yellow",
    Verdict.INVALID: "yellow",
}


def _coloured(verdict: Verdict) -> str:
    return f"[{_COLOURS[verdict]}]{verdict.label}[/]"


class Console:
    """A terminal; with ``quiet`` nothing is printed."""

    def __init__(self, quiet: bool) -> None:
        self._console = rich.console.Console(quiet=quiet, highlight=False)

    def say(self, text: str) -> None:
        """Print one line without markup."""
        self._console.print(escape(text), soft_wrap=True)

    @contextmanager
    def cell(self, name: str) -> Iterator[Callable[[str], None]]:
        with self._console.status(escape(name)) as status:
            yield lambda text: status.update(escape(f"{name}: {text}"))

    def finished(self, result: CellResult) -> None:
        counts = ", ".join(
            f"{n} {Outcome(name).name.lower()}" for name, n in result.operations.items()
        )
        self._console.print(
            f"{escape(result.name):<24} {_coloured(result.verdict)}  {counts}, "
            f"{result.seconds:.1f} s"
        )
        self._findings(result.report)

    def report(self, report: Report) -> None:
        for result in report.results:
            self._console.print(f"{result.checker:<18} {_coloured(result.verdict)}")
        self._findings(report)
        self._console.print(f"{'verdict':<18} {_coloured(report.verdict)}")

    def summary(
        self, results: Sequence[CellResult], engine: str, verdict: Verdict, replay: str
    ) -> None:
        """Print a table of all cells, what the engine claims, and the command to repeat the run."""
        table = Table(box=rich.box.SIMPLE_HEAD, pad_edge=False)
        table.add_column("cell", overflow="fold", max_width=CELL_WIDTH_MAX)
        table.add_column("verdict", no_wrap=True)
        for column in ("ok", "fail", "unknown", "lost", "expected", "unexpected"):
            table.add_column(column, justify="right", no_wrap=True)
        for result in results:
            table.add_row(
                escape(result.name),
                _coloured(result.verdict),
                *(str(result.operations[name]) for name in ("ok", "fail", "info")),
                str(result.report.lost_writes),
                str(sum(result.expected.values())),
                str(sum(result.unexpected.values())),
            )
        self._console.print(table)
        declared = DECLARATIONS[engine]
        survives, not_claimed = flag_names(declared.survives), flag_names(not_survived(engine))
        self.say(f"{engine} claims that acknowledged writes survive: {', '.join(survives)}")
        if not_claimed:
            self.say(f"it does not claim (losses count as expected): {', '.join(not_claimed)}")
        for note in declared.notes:
            self.say(f"  {note}")
        self._console.print(f"verdict {_coloured(verdict)}")
        self.say(f"repeat: {replay}")
        for result in results:
            self.say(f"report: {result.history_path.with_name(REPORT_NAME)}")
        for result in results:
            self.say(f"check again: chaos check {result.history_path}")

    def _findings(self, report: Report) -> None:
        for finding in report.findings[:FINDINGS_SHOWN_MAX]:
            self.say(f"  {finding.kind.value}: {finding.text}")
        more = sum(report.counts.values()) - FINDINGS_SHOWN_MAX
        if more > 0:
            self.say(f"  and {more} more")
        violated = [one for one in report.results if one.verdict is Verdict.VIOLATED]
        for result in violated:
            self.say(f"  broken guarantee: {guarantee_of(result.checker)}")
        for finding in (violated[0].findings if violated else report.findings)[:1]:
            for cause in CAUSES[finding.kind]:
                self.say(f"  usual cause: {cause}")
