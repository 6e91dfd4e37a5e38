"""Finds out whether a program can still reach an object other than through its container.

Only this module reads reference counts. A count that is too high only costs time, but one that is
too low loses changes. So on an untested interpreter, each object counts as being in several places.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any, Final
from weakref import getweakrefcount

from consensus.runtime import fast_paths

_count: Final[Callable[[Any], int]] = (
    sys.getrefcount if fast_paths.USES_INTERNALS else lambda _: sys.maxsize
)


def reference_counts(objects: list[Any]) -> list[int]:
    """Return a number for each object, to be compared with ``ONE_PLACE``."""
    return list(map(_count, objects))


ONE_PLACE: Final = reference_counts([[]])[0] + 1 if fast_paths.USES_INTERNALS else 0
"""The count of an object that one container and the list of the objects refer to."""


def are_private(objects: list[Any]) -> bool:
    """Return whether each object is in only one place besides this list; a variable is a place."""
    highest = max(map(_count, objects), default=0)
    return highest <= ONE_PLACE and not any(map(getweakrefcount, objects))


def each_is_private(objects: list[Any]) -> list[bool]:
    """Return the answer of ``are_private`` for each object."""
    counts = zip(reference_counts(objects), map(getweakrefcount, objects), strict=True)
    return [strong <= ONE_PLACE and not weak for strong, weak in counts]
