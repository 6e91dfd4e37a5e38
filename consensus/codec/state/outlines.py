"""Describes all that a program can observe in a row, apart from the identities of its objects."""

from __future__ import annotations

import enum
import functools
import re
from collections import defaultdict, deque
from datetime import date, datetime, timedelta
from decimal import Decimal
from types import MemberDescriptorType, NoneType
from typing import Any, Final, NamedTuple
from uuid import UUID

from consensus.codec.kinds.conversions import CONVERSIONS
from consensus.codec.state.children import CONTAINERS, MAPPINGS
from consensus.codec.values import SETS, ValueCodec

_EXACT: Final = frozenset({NoneType, bool, int, float, bytes, date, timedelta, Decimal, UUID})
"""The text of each value of these types decodes to an equal value."""
_LEAVES: Final = _EXACT | {str, datetime}
_TEXT: Final = frozenset({str})
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


class Outline(NamedTuple):
    """Two rows with equal ``shape`` and ``leaves`` are indistinguishable.

    Args:
        shape: the types, lengths and keys, and each other value that a text may not keep. So the
            shape decides whether the row's text decodes to an indistinguishable row.
        leaves: the remaining values.
        mutable: the objects through which the row can change.
    """

    shape: tuple[Any, ...]
    leaves: list[Any]
    mutable: list[Any]


def outline_of(row: Any, codec: ValueCodec) -> Outline | None:
    """Return None if the row has a mutable object twice, or an object of unknown content.

    It runs for each row of a migration, so the common types need no call.
    """
    shape: list[Any] = []
    leaves: list[Any] = []
    mutable: dict[int, Any] = {}
    pending = [row]
    for value in pending:  # grows with the objects inside
        kind: type = type(value)
        shape.append(kind)
        if kind in _LEAVES:
            leaves.append(value)
            if kind is datetime:
                shape += repr(value.tzinfo), value.fold
            elif kind is str and not value.isascii() and _SURROGATE.search(value):
                shape.append(value)
            continue
        if kind is list:
            shape.append(len(value))
            pending += value
        elif kind in CONTAINERS:
            pending += _items_of(value, shape)
        elif (slots := _slots_of_record(kind, codec)) is not None:
            pending += _contents_of(value, slots, shape)
        elif isinstance(value, enum.Enum):
            shape.append(id(value))
            continue
        elif kind in CONVERSIONS and kind is not bytearray:
            shape.append(repr(value))
            continue
        else:
            return None
        if id(value) in mutable:
            return None
        if not (isinstance(value, tuple | frozenset) and _is_constant(value)):
            mutable[id(value)] = value
    return Outline(tuple(shape), leaves, list(mutable.values()))


def _is_constant(container: tuple[Any, ...] | frozenset[Any]) -> bool:
    return not type(container).__dictoffset__ and _LEAVES.issuperset(map(type, container))


def _items_of(container: Any, shape: list[Any]) -> list[Any]:
    """Return the objects in a container that ``shape`` does not get."""
    kind = type(container)
    if kind is tuple or kind is deque:
        shape += len(container), getattr(container, "maxlen", None)
        return list(container)
    has_only_text = _TEXT.issuperset(map(type, container))
    # The order of a set of texts differs between processes anyway.
    shape.append(frozenset(container) if has_only_text and kind in SETS else tuple(container))
    items = [] if has_only_text else list(container)
    if kind in MAPPINGS:
        items += container.values()
    if kind is defaultdict:
        shape.append(container.default_factory)
    return items


def _contents_of(record: Any, slots: list[Any], shape: list[Any]) -> list[Any]:
    """Return all that a record refers to, also what is not stored."""
    contents = list(record) if isinstance(record, tuple) else []
    for slot in slots:
        try:
            contents.append(slot.__get__(record))
        except AttributeError:
            shape.append(slot)
    if type(record).__dictoffset__:
        contents.append(object.__getattribute__(record, "__dict__"))
    return contents


@functools.lru_cache(maxsize=1024)
def _slots_of_record(kind: type, codec: ValueCodec) -> list[Any] | None:
    """Return the descriptors of all slots of a class; None if it is not stored by attributes."""
    if not codec.is_record(kind):
        return None
    members = [member for base in kind.__mro__ for member in vars(base).values()]
    return [member for member in members if type(member) is MemberDescriptorType]
