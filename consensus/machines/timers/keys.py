"""The stored form of a timer's key: the text of its values, and the names of its enumerations.

The two are stored apart, because a program can rename a class. Two keys are equal if their texts
are equal and their enumerations are the same classes in the running program. An enumeration that is
not known matches every other: release 0.3.0 stored no names, and a class may have been renamed
without an alias. So a refactoring never hides a pending timer from its key.
"""

from __future__ import annotations

import enum
import functools
import sys
from collections.abc import Iterator
from datetime import UTC, date, datetime
from typing import Final
from uuid import UUID

from consensus.codec.kinds.classes import ClassTable
from consensus.codec.plain import dumps_scalar

_UNREACHABLE: Final = ".?"
"""Ends the name of a class that its module does not have, such as a local one."""

Key = str | int | bytes | UUID | date | enum.Enum | tuple["Key", ...]


def key_text(key: Key) -> str:
    """Return the text of a key's values. It is part of the log's meaning and must never change."""
    if isinstance(key, enum.Enum):
        return key_text(key.value)
    if isinstance(key, str | int):
        return dumps_scalar(key)
    if isinstance(key, tuple):
        return f"({','.join(map(key_text, key))})"
    if isinstance(key, bytes):
        return f"b{key.hex()}"
    if isinstance(key, UUID):
        return f"u{key.hex}"
    if isinstance(key, datetime) and key.utcoffset() is not None:
        key = key.astimezone(UTC)
    if isinstance(key, date):
        return f"d{key.isoformat()}"
    raise TypeError(
        "the key of a timer is a str, int, bytes, UUID, date or Enum, or a tuple of these, "
        f"not {type(key).__name__}"
    )


def enumerations_of(key: Key, classes: ClassTable) -> str:
    """Return the places and names of the enumerations in a key, such as ``/0=Reminder``.

    A member that equals its value, like one of an ``IntEnum``, counts as that value.
    """
    return ",".join(_enumerations(key, "", classes))


def same_enumerations(stored: str | None, new: str | None, classes: ClassTable) -> bool:
    """Return whether two results of ``enumerations_of`` match; None is that of release 0.3.0."""
    if stored == new or stored is None or new is None:
        return True
    before, after = _by_place(stored), _by_place(new)
    if before.keys() != after.keys():
        return False
    for place, name in before.items():
        old, current = _find(name, classes), _find(after[place], classes)
        is_renamed = old is None and current is not None and not name.endswith(_UNREACHABLE)
        if not (name == after[place] or is_renamed or (old is current and old is not None)):
            return False
    return True


def _enumerations(key: Key, place: str, classes: ClassTable) -> Iterator[str]:
    if isinstance(key, enum.Enum) and key != key.value:
        yield f"{place}={_name(type(key), classes)}"
    elif isinstance(key, tuple):
        for number, item in enumerate(key):
            yield from _enumerations(item, f"{place}/{number}", classes)


def _by_place(enumerations: str) -> dict[str, str]:
    return dict(each.split("=", 1) for each in enumerations.split(",") if each)


@functools.lru_cache(maxsize=256)  # for a class that it lacks, the table searches the module again
def _name(kind: type, classes: ClassTable) -> str:
    try:
        return classes.name_of(kind)
    except TypeError:
        name = f"{kind.__module__}:{kind.__qualname__}"
        return name if _find(name, classes) is kind else f"{name}{_UNREACHABLE}"


def _find(name: str, classes: ClassTable) -> object:
    """Return the class for a result of ``_name``, or None. Nothing is imported."""
    module, is_qualified, path = name.partition(":")
    try:
        if is_qualified:
            return functools.reduce(getattr, path.split("."), sys.modules[module])
        return classes.find(name)
    except TypeError, KeyError, AttributeError:
        return None
