"""Text for people: tables, wrapped paragraphs, and the rule for control characters.

Results, errors, names and keys can contain any stored text. The rule is applied to the streams and
not by each command, so it also covers the commands of other packages: a terminal receives no
control character other than a line end or a tab. Files and pipes receive the data unchanged.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import sys
import textwrap
from collections.abc import Iterable, Sequence
from typing import Any, Final

import click

from consensus.runtime.system.outputs import open_unbuffered, write_as_on_linux

_DIRECTIONS: Final = r"\u202a-\u202e\u2066-\u2069"
"""Embeddings, overrides and isolates, which reorder the rest of a line."""
_CONTROL: Final = re.compile(rf"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f{_DIRECTIONS}]|\r(?!\n)")
_CONTROL_IN_LINE: Final = re.compile(rf"[\x00-\x1f\x7f-\x9f{_DIRECTIONS}]")
_WRAPPED_WIDTH_MIN: Final = 20
_UNITS: Final = (("d", 86400), ("h", 3600), ("min", 60))


def cell_len(text: str) -> int:
    """Return the width of a text in a terminal. Most texts do not need the slow import of rich."""
    if text.isascii() and text.isprintable():
        return len(text)
    from rich import cells

    return cells.cell_len(text)


def _escape(found: re.Match[str]) -> str:
    """Return a character as JSON writes it, so that JSON keeps its value."""
    return f"\\u{ord(found[0]):04x}"


class _TerminalBuffer(io.BufferedWriter):
    """Escapes the control characters in all text and bytes that are written to a terminal."""

    def __init__(self, descriptor: int, encoding: str) -> None:
        super().__init__(open_unbuffered(descriptor))
        self._encoding = encoding

    def write(self, data: Any) -> int:
        text = bytes(data).decode(self._encoding, "backslashreplace")
        super().write(_CONTROL.sub(_escape, text).encode(self._encoding))
        return len(data)


def protect_streams() -> None:
    """Let standard output and standard error accept any text, and apply the rule above."""
    for name in "stdout", "stderr":
        stream = getattr(sys, name)
        if not isinstance(stream, io.TextIOWrapper):
            continue
        if stream.isatty():
            stream.flush()
            buffer = _TerminalBuffer(stream.fileno(), stream.encoding)
            stream = io.TextIOWrapper(buffer, stream.encoding, line_buffering=True)
            setattr(sys, name, stream)
        write_as_on_linux(stream)
        stream.reconfigure(errors="backslashreplace")


def one_line(text: str) -> str:
    """Escape line ends and all other control characters."""
    return _CONTROL_IN_LINE.sub(_escape, text)


def print_wrapped(text: str, prefix: str = "") -> None:
    """Print text after a prefix, below which further lines are indented. No word is divided.

    In a pipe without ``COLUMNS`` it is one line, in which ``grep`` finds any words.
    """
    lines = [one_line(text)]
    width = shutil.get_terminal_size().columns - cell_len(prefix)
    if (sys.stdout.isatty() or "COLUMNS" in os.environ) and width >= _WRAPPED_WIDTH_MIN:
        lines = textwrap.wrap(lines[0], width, break_long_words=False, break_on_hyphens=False)
    click.echo((prefix + f"\n{' ' * cell_len(prefix)}".join(lines)).rstrip())


def print_table(columns: Sequence[str], rows: Iterable[Sequence[object]]) -> None:
    """Print aligned columns, of which the last is wrapped. No value is shortened or left out."""
    lines = [[one_line(str(each)) for each in row] for row in (columns, *rows)]
    widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
    for *cells, last in lines:
        sized = zip(cells, widths, strict=False)
        print_wrapped(
            last, "".join(cell + " " * (width + 2 - cell_len(cell)) for cell, width in sized)
        )


def duration(seconds: float) -> str:
    """Return a duration in the largest unit of which it has two, such as "90 s" or "3 h"."""
    for unit, size in _UNITS:
        if seconds >= 2 * size:
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s" if seconds >= 10 else f"{round(seconds, 1):g} s"
