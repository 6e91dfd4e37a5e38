"""Reads the text of a dump, or of the shell's input."""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterable, Iterator
from itertools import chain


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
