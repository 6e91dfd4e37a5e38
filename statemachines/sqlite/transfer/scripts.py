"""Reads the text of a dump, or of the shell's input."""

from __future__ import annotations

import codecs
import io
import re
from collections.abc import Iterable, Iterator
from itertools import chain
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
    """Yield the lines of a binary file in UTF-8, or in UTF-16 with a byte order mark.

    Line ends within text values are data, so they are not translated.

    Raises:
        UnicodeError: the file has another encoding. The message names the line.
    """
    chunks = iter(file)
    first = next(chunks, b"")
    is_wide = first.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    encoding, number, rest = "utf-16" if is_wide else "utf-8-sig", 1, ""
    try:
        for text in codecs.iterdecode(chain([first], chunks), encoding):
            lines = io.StringIO(rest + text, newline="\n").readlines()
            rest = "" if lines[-1].endswith("\n") else lines.pop()
            yield from lines
            number += len(lines)
    except UnicodeDecodeError:
        raise UnicodeError(
            f"line {number} is not valid {'UTF-16' if is_wide else 'UTF-8'}: convert the text, "
            "for example with `iconv -f latin1 -t utf-8`"
        ) from None
    if rest:
        yield rest
