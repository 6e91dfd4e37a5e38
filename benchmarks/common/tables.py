"""Tables: one list of texts for a person's terminal (rich) and for the README (Markdown)."""

from __future__ import annotations

from typing import Final

import attrs
import click
from rich import box
from rich.console import Console
from rich.table import Table

from benchmarks.common.figures import LoadResult

NOTHING: Final = "–"
BESIDE: Final = " / "
"""Between our figure and etcd's; a terminal shows one above the other instead."""

MARK: Final = "!"
FILE_WIDTH: Final = 100


@attrs.frozen(slots=True)
class Sheet:
    """The content of a table. The first ``texts`` columns are text, the others numbers."""

    headings: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    texts: int
    notes: tuple[str, ...] = ()

    def markdown(self) -> str:
        """Return the table as Markdown."""
        rule = ["---" if index < self.texts else "---:" for index in range(len(self.headings))]
        lines = ["| " + " | ".join(cells) + " |" for cells in (self.headings, rule, *self.rows)]
        return "\n".join([*lines, *(f"\n{note}" for note in self.notes)]) + "\n"

    def show(self, about: str, *, markdown: bool = False) -> None:
        """Print the table, as text or as Markdown."""
        if markdown:
            click.echo(f"{about}\n\n{self.markdown()}")
            return
        console = Console()
        if not console.is_terminal:
            console.width = FILE_WIDTH
        two_lines = any(BESIDE in cell for cells in self.rows for cell in cells)
        table = Table(box=box.SIMPLE, padding=0, show_lines=two_lines)
        for index, heading in enumerate(self.headings):
            table.add_column(heading, justify="left" if index < self.texts else "right")
        for cells in self.rows:
            table.add_row(*(cell.replace(BESIDE, "\n") for cell in cells))
        console.print(about, table, *self.notes, sep="\n", highlight=False)


def number(value: float | None, form: str) -> str:
    """Return a figure, or a dash where there is none."""
    return NOTHING if value is None else format(value, form)


def one_line(load: LoadResult) -> str:
    """Return a measurement's figures for the progress line."""
    errors = f", {load.errors} ERRORS" if load.errors else ""
    return f"{load.rate:8,.0f}/s  p50 {load.p50_ms:8.2f} ms  p99 {load.p99_ms:8.2f} ms{errors}"
