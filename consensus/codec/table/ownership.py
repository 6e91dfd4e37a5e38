"""Finds out whether a program can still reach an object other than through its container."""

from __future__ import annotations

from sys import getrefcount
from typing import Any, Final
from weakref import getweakrefcount


def _most_references(objects: list[Any]) -> int:
    return max(map(getrefcount, objects), default=0)


_ONE_PLACE: Final = _most_references([[]]) + 1
"""The count of an object that one container and the list of the objects refer to."""


def are_private(objects: list[Any]) -> bool:
    """Return whether each object is in only one place besides this list; a variable is a place."""
    return _most_references(objects) <= _ONE_PLACE and not any(map(getweakrefcount, objects))


def each_is_private(objects: list[Any]) -> list[bool]:
    """Return the answer of ``are_private`` for each object."""
    counts = zip(list(map(getrefcount, objects)), map(getweakrefcount, objects), strict=True)
    return [strong <= _ONE_PLACE and not weak for strong, weak in counts]
