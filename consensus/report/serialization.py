"""Converts the records of a report to JSON values and back, following their annotations."""

from __future__ import annotations

import functools
import types
from collections.abc import Mapping
from typing import Any, Final, get_args, get_origin, get_type_hints

import attrs

from consensus.problems import Problem

_SCALARS: Final = frozenset({int, float, str, bool, type(None)})


def to_json(value: Any) -> Any:
    """Return a record, or a tuple of records, as JSON values."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, Problem):
        return value.to_json()
    if isinstance(value, tuple):
        return list(map(to_json, value))
    if isinstance(value, dict):
        return {name: to_json(item) for name, item in value.items()}
    return to_json(attrs.asdict(value, recurse=False)) if attrs.has(type(value)) else value


def from_json[T](kind: type[T], value: Any) -> T:
    """Return the value of type ``kind`` for a result of ``to_json``."""
    if kind in _SCALARS:
        return value  # type: ignore[no-any-return]
    origin = get_origin(kind)
    arguments = get_args(kind)
    result = value
    if origin is types.UnionType:
        result = None if value is None else from_json(arguments[0], value)
    elif origin is tuple:
        result = tuple(from_json(arguments[0], item) for item in value)
    elif origin is dict:
        result = {name: from_json(arguments[1], item) for name, item in value.items()}
    elif kind is Problem:
        result = Problem.from_json(value)
    elif attrs.has(kind):
        fields = _field_types(kind)
        result = kind(**{k: from_json(fields[k], value[k]) for k in fields.keys() & value.keys()})
    return result  # type: ignore[no-any-return]


@functools.cache
def _field_types(kind: type) -> Mapping[str, Any]:
    return get_type_hints(kind)
