"""The pages of the matrix: HTML with links to the pages of the cells, Markdown, and JSON."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from chaos.matrix.results import CellRecord, CellStatus, MatrixResult
from chaos.report.page import render

HTML_NAME: Final = "matrix.html"
MARKDOWN_NAME: Final = "matrix.md"
JSON_NAME: Final = "matrix.json"

MEANINGS: Final = {
    CellStatus.OK: "no violation",
    CellStatus.EXPECTED: "a violation that the engine or the workload declares; see below",
    CellStatus.VIOLATED: "a violation",
    CellStatus.UNKNOWN: "inconclusive: a check could not decide",
    CellStatus.INVALID: "inconclusive: the run did not test enough",
    CellStatus.ABSENT: "cannot run here; see below",
}


def write_pages(result: MatrixResult, directory: Path) -> Path:
    """Write all pages into ``directory``, and return the path of the HTML page.

    Each file is replaced atomically, so that it is complete even if the matrix is killed.

    Raises:
        OSError: a page cannot be written.
    """
    directory.mkdir(parents=True, exist_ok=True)
    document = json.dumps(result.as_json(), ensure_ascii=False, indent=2) + "\n"
    for name, text in (
        (HTML_NAME, html(result)),
        (MARKDOWN_NAME, markdown(result)),
        (JSON_NAME, document),
    ):
        part = directory / f"{name}.part"
        part.write_text(text, encoding="utf-8")
        part.replace(directory / name)
    return directory / HTML_NAME


def html(result: MatrixResult) -> str:
    return _render("matrix.html.j2", result)


def markdown(result: MatrixResult) -> str:
    return _render("matrix.md.j2", result)


def _render(template: str, result: MatrixResult) -> str:
    return render(
        template,
        result=result,
        meanings={status.value: text for status, text in MEANINGS.items()},
        counts={status.value: number for status, number in result.counts.items()},
        notable=notable(result),
    )


def notable(result: MatrixResult) -> list[CellRecord]:
    """Return the cells that are not ok or needed a second attempt, violations first."""
    order = list(reversed(CellStatus))
    order.sort(key=lambda status: status is not CellStatus.VIOLATED)
    cells = [cell for cell in result.cells if cell.status is not CellStatus.OK or cell.attempts > 1]
    return sorted(cells, key=lambda cell: order.index(cell.status))
