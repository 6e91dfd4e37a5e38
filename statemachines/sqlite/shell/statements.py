"""Divides the input of the shell into SQL statements and dot commands."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from statemachines.sqlite.transfer.scripts import Scanner

_BLANK: Final = re.compile(r"(?:[\s;]+|--[^\n]*|/\*.*?\*/)*", re.DOTALL)


class Statement(NamedTuple):
    """SQL or a dot command, and the number of the line on which it begins."""

    text: str
    line: int
    complete: bool = True
    """False for SQL at the end of the input that lacks its semicolon."""


def _blank_length(text: str) -> int:
    """Return the length of the white space and comments at the start of ``text``."""
    found = _BLANK.match(text)
    return found.end() if found else 0


def split(lines: Iterable[str]) -> Iterator[Statement]:
    """Yield each statement as soon as its last line has been read. Lines keep their endings."""
    pending, first_line, scanner = "", 0, Scanner()
    for number, line in enumerate(lines, 1):
        if "\0" in line:
            raise sqlite3.ProgrammingError(f"line {number} contains a null character")
        if not pending and line.lstrip().startswith("."):
            yield Statement(line.strip(), number)
            continue
        for piece, may_end in scanner.pieces(line):
            if not pending:
                first_line = number
            pending += piece
            if may_end and sqlite3.complete_statement(pending):
                if text := pending[_blank_length(pending) :]:
                    yield Statement(text, first_line)
                pending = ""
        if not scanner.closing and _blank_length(pending) == len(pending):
            pending = ""
    if text := pending[_blank_length(pending) :]:
        yield Statement(text, first_line, complete=False)


def is_complete(text: str) -> bool:
    """Whether ``text`` can be run, or needs another line."""
    return all(each.complete for each in split(text.replace("\0", "").splitlines(keepends=True)))
