"""Reads the text of a dump, or of the shell's input."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

_MARK: Final = re.compile(r"""[;'"`\[]|--|/\*""")
_CLOSING: Final = {"'": "'", '"': '"', "`": "`", "[": "]", "--": "\n", "/*": "*/"}


class Scanner:
    """Finds the semicolons outside quotes and comments, and reads each line only once.

    ``sqlite3.complete_statement`` reads a statement from its start, so calling it for every
    semicolon of a long text value would take quadratic time.

    Attributes:
        closing: what will end the open quote or comment, or "".
    """

    def __init__(self) -> None:
        self.closing = ""

    def pieces(self, line: str) -> Iterator[tuple[str, bool]]:
        """Divide the next line; yield each piece, and whether it ends with such a semicolon."""
        start = position = 0
        while True:
            if self.closing == "\n" and line.endswith("\r"):
                line += "\n"  # for SQLite, the comment would continue to the end of such a file
            if self.closing:
                if (end := line.find(self.closing, position)) < 0:
                    break
                position, self.closing = end + len(self.closing), ""
            if not (mark := _MARK.search(line, position)):
                break
            position = mark.end()
            if mark[0] == ";":
                yield line[start:position], True
                start = position
            else:
                self.closing = _CLOSING[mark[0]]
        if start < len(line):
            yield line[start:], False


def decoded_lines(file: Iterable[bytes]) -> Iterator[str]:
    """Yield the lines of a binary file in UTF-8, with or without a byte order mark.

    Line ends within text values are data, so they are not translated.

    Raises:
        UnicodeError: the file is not such a text. The message names the line.
    """
    lines = (line for chunk in file for line in chunk.splitlines(keepends=True))
    for number, line in enumerate(lines, 1):
        try:
            text = line.decode("utf-8-sig" if number == 1 else "utf-8")
        except UnicodeDecodeError:
            raise UnicodeError(
                f"line {number} is not valid UTF-8: save the SQL as UTF-8, or convert it with iconv"
            ) from None
        if "\0" in text:
            raise UnicodeError(
                f"line {number} contains a null character: save the SQL as UTF-8, and write that "
                "character as char(0)"
            )
        yield text
