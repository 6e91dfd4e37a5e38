"""Converts parameters and results as the ``sqlite3`` module does."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from statemachines.sqlite.protocol import Answer

_INTEGERS: Final = range(-(2**63), 2**63)
_UNCHECKED: Final = frozenset({type(None), float, bytes})
_BASE_ADAPTERS: Final = frozenset(
    (kind, sqlite3.PrepareProtocol) for kind in (int, str, *_UNCHECKED)
)
"""The keys under which ``sqlite3.register_adapter`` keeps an adapter for one of SQLite's types."""
_DECLARED_NAME: Final = re.compile(r"[^ (]*")
_COLUMN_TYPE: Final = re.compile(r" ?\[([^\]]*)\]")

STRING: Final = str
"""The PEP 249 type object for text. ``Cursor.description`` reports no types."""
BINARY: Final = bytes
"""The PEP 249 type object for BLOBs. ``Cursor.description`` reports no types."""
NUMBER: Final = float
"""The PEP 249 type object for numbers. ``Cursor.description`` reports no types."""
ROWID: Final = int
"""The PEP 249 type object for rowids. ``Cursor.description`` reports no types."""
DATETIME: Final = datetime
"""The PEP 249 type object for times. ``Cursor.description`` reports no types."""

Description = tuple[tuple[str, None, None, None, None, None, None], ...]


def checked_sql(sql: Any) -> str:
    """Return a statement as plain text that all members can compile."""
    if not isinstance(sql, str):
        raise TypeError(f"a statement must be str, not {type(sql).__name__}")
    if "\0" in sql:
        raise sqlite3.ProgrammingError("the query contains a null character")
    return _text(sql)


def adapted(parameters: Any) -> list[Any] | dict[str, Any]:
    """Return a copy of parameters that has only the five types of SQLite."""
    if type(parameters) in (tuple, list) and _need_no_change(parameters):
        return list(parameters)
    if isinstance(parameters, Mapping):
        return {_text(k): _value(v, k) for k, v in parameters.items() if isinstance(k, str)}
    if not hasattr(parameters, "__getitem__") or not hasattr(parameters, "__len__"):
        raise sqlite3.ProgrammingError("parameters are of unsupported type")
    return [_value(parameters[at], at + 1) for at in range(len(parameters))]


def _need_no_change(values: Sequence[Any]) -> bool:
    """Return whether ``_value`` would certainly return each value as it is, which is usual."""
    for value in values:
        kind = type(value)
        if kind is int:
            if not -(2**63) <= value < 2**63:
                return False
        elif not (value.isascii() if kind is str else kind in _UNCHECKED):
            return False
    return _BASE_ADAPTERS.isdisjoint(sqlite3.adapters)


def _text(text: str) -> str:
    """Return an exact ``str``; raise ``UnicodeEncodeError`` for surrogates."""
    return text if type(text) is str and text.isascii() else str.encode(text).decode()


def _value(value: Any, name: int | str) -> Any:
    value = sqlite3.adapt(value, sqlite3.PrepareProtocol, value)
    if value is None:
        return None
    if isinstance(value, str):
        return _text(value)
    if isinstance(value, int):
        if (number := int.__add__(value, 0)) not in _INTEGERS:
            raise OverflowError("Python int too large to convert to SQLite INTEGER")
        return number
    if isinstance(value, float):
        return float.__mul__(value, 1.0)
    try:
        return bytes(memoryview(value))
    except TypeError:
        raise sqlite3.ProgrammingError(
            f"Error binding parameter {name!r}: type {type(value).__name__!r} is not supported"
        ) from None


def description_of(columns: Sequence[str], detect_types: int) -> Description:
    if detect_types & sqlite3.PARSE_COLNAMES:
        columns = [name.partition("[")[0].removesuffix(" " * ("[" in name)) for name in columns]
    return tuple((name, None, None, None, None, None, None) for name in columns)


def converted(answer: Answer, detect_types: int) -> Sequence[tuple[Any, ...]]:
    """Return the rows of a result after the converters of ``sqlite3.register_converter``."""
    rows, columns, types = answer.rows, answer.columns or (), answer.types or ()
    if not (detect_types and rows):
        return rows
    converters = [
        _converter(name if detect_types & sqlite3.PARSE_COLNAMES else "", declared)
        for name, declared in zip(
            columns, types if len(types) == len(columns) else [""] * len(columns), strict=True
        )
    ]
    if not any(converters):
        return rows
    return [tuple(map(_convert, converters, row)) for row in rows]


def _converter(column: str, declared: str) -> Any:
    names = [*_COLUMN_TYPE.findall(column)[:1], *_DECLARED_NAME.findall(declared)[:1]]
    return next(filter(None, (sqlite3.converters.get(name.upper()) for name in names)), None)


def _convert(converter: Any, value: Any) -> Any:
    if converter is None or value is None:
        return value
    data = value if isinstance(value, bytes) else str(value).encode()
    return converter(data) if data else None


class Row(Sequence[Any]):
    """A ``row_factory`` for access by position and by name, like ``sqlite3.Row``."""

    def __init__(self, cursor: Any, values: tuple[Any, ...]) -> None:
        self._description: Description = cursor.description
        self._values = values

    def keys(self) -> list[str]:
        """Return the names of the columns."""
        return [column[0] for column in self._description]

    def __getitem__(self, key: Any) -> Any:
        if not isinstance(key, str):
            return self._values[key]
        for column, value in zip(self._description, self._values, strict=True):
            if column[0].lower() == key.lower():
                return value
        raise IndexError(f"the row has no column {key!r}")

    def __len__(self) -> int:
        return len(self._values)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._values)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Row) and vars(self) == vars(other)

    def __hash__(self) -> int:
        return hash((self._description, self._values))

    def __repr__(self) -> str:
        return f"Row({dict(self)!r})"
