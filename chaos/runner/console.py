"""Output of ``chaos run`` and ``chaos check`` on the terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import attrs
import rich.box
import rich.console
from rich.markup import escape
from rich.table import Table

from chaos.checkers.expectations import declaration_of, flag_names, not_survived
from chaos.checkers.verdict import Verdict
from chaos.history.counts import MethodCounts
from chaos.history.format import Outcome
from chaos.report.checks import Report
from chaos.report.page import REPORT_NAME
from chaos.runner.cell import CellResult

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
        self._console.print(escape(text), soft_wrap=True, emoji=False)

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
        self._methods([report])
        self._findings(report)
        self._console.print(f"{'verdict':<18} {_coloured(report.verdict)}")

    def summary(
        self,
        results: Sequence[CellResult],
        engine: str,
        verdict: Verdict,
        replay: str,
        skipped: Sequence[str],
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
        self._methods([result.report for result in results])
        self._claims(engine)
        self._console.print(f"verdict {_coloured(verdict)}")
        for reason in skipped:
            self.say(f"skipped: {reason}")
        if replay:
            self.say(f"repeat: {replay}")
        for result in results:
            self.say(f"report: {result.history_path.with_name(REPORT_NAME)}")
        for result in results:
            self.say(f"check again: chaos check {result.history_path}")

    def _claims(self, engine: str) -> None:
        declared = declaration_of(engine)
        if declared is None:
            return
        survives = flag_names(declared.survives)
        self.say(f"{engine} claims that acknowledged writes survive: {', '.join(survives)}")
        if not_claimed := flag_names(not_survived(engine)):
            self.say(f"it does not claim (losses count as expected): {', '.join(not_claimed)}")
        for note in declared.notes:
            self.say(f"  {note}")

    def _methods(self, reports: Sequence[Report]) -> None:
        """Print the outcomes of each method, summed over all reports."""
        table = Table(box=rich.box.SIMPLE_HEAD, pad_edge=False)
        table.add_column("method", overflow="fold", max_width=CELL_WIDTH_MAX)
        for outcome in attrs.fields_dict(MethodCounts):
            table.add_column(outcome, justify="right", no_wrap=True)
        for name in sorted({name for report in reports for name in report.methods}):
            rows = [attrs.astuple(report.methods.get(name, MethodCounts())) for report in reports]
            table.add_row(escape(name), *(str(sum(column)) for column in zip(*rows, strict=True)))
        self._console.print(table)

    def _findings(self, report: Report) -> None:
        for line in report.explanation():
            self.say(f"  {line}")
