"""Matches parameters with the placeholders of a statement, alike in all versions of Python."""

from __future__ import annotations

import functools
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

Parameters = Sequence[Any] | Mapping[str, Any]

_CACHED_CHARACTERS_MAX: Final = 2_000
_LETTER: Final = r"[^\x00-\x23%-/:-@\[-^`{-\x7f]"
"""Digits, letters, _, $ and all characters beyond ASCII. Their range would be slow to compile."""
_PREFIX: Final = re.compile("[:@$#]")
_PLACEHOLDER: Final = re.compile(
    rf"""--[^\n]*|/\*.*?(?:\*/|\Z)|'[^']*'|"[^"]*"|`[^`]*`|\[[^\]]*\]
    |\?(?P<number>[0-9]*)
    |(?P<name>[:@$\#](?:::)*{_LETTER}(?:{_LETTER}|::)*(?:\([^\s)]*\))?)
    |(?!\ufeff){_LETTER}+""",
    re.DOTALL | re.VERBOSE,
)
"""Also matches the comments, literals and identifiers in which a placeholder has no meaning."""


class _Placeholders(NamedTuple):
    """The placeholders of a statement.

    Args:
        size: the number of parameters that SQLite expects in a sequence.
        numbers: the number of each named placeholder, by its name with the prefix.
        keys: what ``sqlite3`` looks up in a dictionary.
    """

    size: int
    numbers: dict[str, int]
    keys: tuple[str, ...]


def _find(sql: str) -> _Placeholders:
    size, numbers, keys = 0, {}, []
    for match in _PLACEHOLDER.finditer(sql):
        name, number = match["name"], match["number"]
        if name and name not in numbers:
            size = numbers[name] = size + 1
            keys.append(name[1:])
        elif number:
            size = max(size, int(number.lstrip("0")[:9] or 0))
            keys.append(number)
        elif number is not None:
            size += 1
    return _Placeholders(size, numbers, tuple(dict.fromkeys(keys)))


_find_cached: Final = functools.lru_cache(1024)(_find)


def _placeholders(sql: str) -> _Placeholders:
    return (_find_cached if len(sql) < _CACHED_CHARACTERS_MAX else _find)(sql)


def only_used(sql: str, parameters: Any) -> Any:
    """Return the parameters without the values that the statement does not use.

    SQLite still reports a missing key, or a sequence with the wrong length.
    """
    is_plain = type(parameters) in (tuple, list)  # the general tests are slow for executemany
    if not is_plain and isinstance(parameters, Mapping):
        used = {}
        for key in _placeholders(sql).keys:
            try:
                used[key] = parameters[key]
            except LookupError:
                break
        return used
    is_sequence = is_plain or (
        hasattr(parameters, "__getitem__") and hasattr(parameters, "__len__")
    )
    if is_sequence and len(parameters) not in (0, _placeholders(sql).size):
        return [None] * len(parameters)
    return parameters


def has_names(sql: str) -> bool:
    """Return whether a statement has a placeholder such as ``:name``."""
    return bool(_PREFIX.search(sql)) and bool(_placeholders(sql).numbers)


def by_name(sql: str, rows: Iterable[Any]) -> tuple[str, Iterable[Any]]:
    """Return an equivalent statement, and rows of parameters, that Python 3.14 accepts.

    Earlier versions bind a sequence to named placeholders in their order, and 3.14 refuses that.
    The statement changes only if no dictionary can hold the values, as for ``:a`` beside ``?``,
    because a placeholder can be the name of a result column.
    """
    size, numbers, keys = _placeholders(sql)

    def is_complete_sequence(row: Any) -> bool:
        return isinstance(row, list | tuple) and len(row) == size

    if len(keys) == len(numbers) == size:
        return sql, (
            dict(zip(keys, row, strict=True)) if is_complete_sequence(row) else row for row in rows
        )
    rows = list(rows)
    if any(map(is_complete_sequence, rows)):
        sql = _PLACEHOLDER.sub(lambda it: f"?{numbers[it[0]]} " if it["name"] else it[0], sql)
    return sql, rows


def bound(parameters: Any) -> Parameters:
    """Return the parameters that a caller has sent, if they have a type for parameters."""
    if parameters is None:
        return ()
    if not isinstance(parameters, (list, tuple, dict)):
        raise TypeError(
            f"parameters must be a list, tuple or dictionary, not {type(parameters).__name__}"
        )
    return parameters


def in_order(items: Any, name: str) -> Sequence[Any]:
    """Refuse text, and sets, whose order differs between members."""
    if not isinstance(items, list | tuple):
        raise TypeError(f"{name} must be a list or tuple, not {type(items).__name__}")
    return items
