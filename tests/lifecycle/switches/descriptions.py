"""Describes each class of a history once.

A member describes its program twice at each start, which would take a sixth of a history's time.
"""

from __future__ import annotations

import functools
from contextlib import AbstractContextManager
from typing import Any
from unittest import mock

from consensus.services.descriptions import programs

_OF_CLASSES = ("_describe_command", "shapes_of", "fingerprint", "item_types_of")
"""The results of these functions depend only on the class of a machine."""


def _remembering(function: Any) -> Any:
    results: dict[tuple[Any, ...], tuple[Any, Any]] = {}

    @functools.wraps(function)
    def remembered(*arguments: Any) -> Any:
        key = tuple(each if isinstance(each, str) else id(each) for each in arguments)
        if key not in results:
            results[key] = function(*arguments), arguments  # no other object may get their ids
        return results[key][0]

    return remembered


_REMEMBERING = {name: _remembering(getattr(programs, name)) for name in _OF_CLASSES}


def remembered_descriptions() -> AbstractContextManager[Any]:
    """Return a context in which the members share these results."""
    return mock.patch.multiple(programs, **_REMEMBERING)
