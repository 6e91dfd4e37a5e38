"""Writes the rows of a result as a table, as CSV or as JSON."""

from __future__ import annotations

import csv
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, TextIO

from rich.cells import cell_len

Rows = Sequence[Sequence[Any]]

_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")


def _blob_literal(value: bytes) -> str:
    return f"X'{value.hex().upper()}'"


def _cell(value: Any) -> str:
    """Return a value in one line, without characters that a terminal would interpret."""
    if value is None:
        return "NULL"
    if isinstance(value, bytes):
        return _blob_literal(value)
    return _CONTROL_CHARACTER.sub(lambda found: repr(found[0])[1:-1], str(value))


def write_table(names: Sequence[str], rows: Rows, output: TextIO) -> None:
    """Write aligned columns and the number of rows. No value is shortened."""
    widths = [
        max(cell_len(_cell(value)) for value in column) for column in zip(names, *rows, strict=True)
    ]

    def align(value: Any, width: int) -> str:
        text = _cell(value)
        padding = " " * (width - cell_len(text))
        return padding + text if isinstance(value, int | float) else text + padding

    print(" | ".join(map(align, names, widths)).rstrip(), file=output)
    print("-+-".join("-" * width for width in widths), file=output)
    for row in rows:
        print(" | ".join(map(align, row, widths)).rstrip(), file=output)
    print(f"({len(rows)} {'row' if len(rows) == 1 else 'rows'})", file=output)


def write_csv(names: Sequence[str], rows: Rows, output: TextIO) -> None:
    """Write RFC 4180 with a header. NULL is an empty field."""
    writer = csv.writer(output)
    writer.writerow(names)
    for row in rows:
        writer.writerow(_blob_literal(each) if isinstance(each, bytes) else each for each in row)


def _json_value(value: Any) -> str:
    if isinstance(value, bytes):
        value = _blob_literal(value)
    elif isinstance(value, float) and math.isinf(value):
        return "9e999" if value > 0 else "-9e999"  # as in SQLite; JSON has no Infinity
    return json.dumps(value, ensure_ascii=False)


def write_json(names: Sequence[str], rows: Rows, output: TextIO) -> None:
    """Write one line with an array of objects. A repeated name ``id`` becomes ``id:1``."""
    keys: list[str] = []
    for name in names:
        key, number = name, 0
        while key in keys:
            number += 1
            key = f"{name}:{number}"
        keys.append(key)

    def member(key: str, value: Any) -> str:
        return f"{_json_value(key)}: {_json_value(value)}"

    objects = ("{" + ", ".join(map(member, keys, row)) + "}" for row in rows)
    print(f"[{', '.join(objects)}]", file=output)


FORMATS: Final[Mapping[str, Callable[[Sequence[str], Rows, TextIO], None]]] = {
    "table": write_table,
    "csv": write_csv,
    "json": write_json,
}
