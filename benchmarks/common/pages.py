"""Writes results into a directory that is laid out like the repository."""

from pathlib import Path
from typing import Final

PAGE: Final = "benchmarks/RESULTS.md"


def root_of(output: Path) -> Path:
    """Return the directory for ``--output``. A checkout's manual stands for that checkout."""
    parent = output.resolve().parent
    return parent if output.name == "docs" and (parent / PAGE).exists() else output


def replace_section(directory: Path, name: str, text: str) -> None:
    """Replace the text between the comments "begin NAME" and "end NAME", or append it."""
    page = directory / PAGE
    page.parent.mkdir(parents=True, exist_ok=True)
    begin, end = f"<!-- begin {name} -->\n", f"<!-- end {name} -->\n"
    before, _, rest = (page.read_text("utf-8") if page.exists() else "").partition(begin)
    page.write_text(before + begin + text + end + rest.partition(end)[2], "utf-8")


def write_chart(path: Path, svg: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(svg, "utf-8")
