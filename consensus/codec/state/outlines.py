"""Describes all that a program can observe in some values, apart from the identities of objects.

It runs for each row of a migration. So it examines a *column* at a time: the objects that many rows
have at one path, such as the ``lines`` of each order. Most loops over a column run in C.
"""

from __future__ import annotations

import enum
import functools
import re
from collections import defaultdict, deque
from collections.abc import Hashable, Iterable, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import chain, compress, repeat
from operator import methodcaller
from types import MemberDescriptorType, NoneType
from typing import Any, Final, NamedTuple
from uuid import UUID

from consensus.codec.kinds import models, records
from consensus.codec.kinds.conversions import CONVERSIONS
from consensus.codec.ownership import are_private, each_is_private
from consensus.codec.state.children import CONTAINERS, MAPPINGS
from consensus.codec.state.copying import has_own_hooks
from consensus.codec.values import SETS, ValueCodec

Path = tuple[Hashable, ...]
"""The types and names that lead to an object, and each detail of these objects that a text may not
keep. So the paths in a value decide whether its text decodes to an indistinguishable value."""

_PATH_LENGTH_MAX: Final = 100
_EXACT: Final = frozenset({NoneType, bool, int, float, bytes, date, timedelta, Decimal, UUID})
"""The text of each value of these types decodes to an equal value."""
_LEAVES: Final = _EXACT | {str, datetime}
_TEXT: Final = frozenset({str})
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_ATTRIBUTE_HOLDERS: Final = frozenset(
    {"__dict__", "__pydantic_extra__", "__pydantic_private__", "__pydantic_fields_set__"}
)
"""These parts of a record have names of attributes, of which the text may omit or reorder some."""


class _Missing(enum.Enum):
    SLOT = enum.auto()


class _Column(NamedTuple):
    path: Path
    objects: list[Any]
    """While the column is examined, the outline has no other reference to these objects."""
    owners: Sequence[int]
    """For each object, the number of the value that contains it."""


class Outline:
    """The outline of ``values``, a list that must be the caller's only reference to its items.

    Two values are indistinguishable if neither is excluded, and their outlines have equal contents.

    Attributes:
        excluded: the numbers of the values that have an object of unknown content, or a mutable
            object to which something else refers too.
        paths: the numbers of the values that have each path.
        contents: the lengths and the scalars at each path.
    """

    def __init__(self, values: list[Any], codec: ValueCodec) -> None:
        self._codec = codec
        self._pending = [_Column((), values, range(len(values)))]
        self.excluded: set[int] = set()
        self.paths: dict[Path, Sequence[int]] = {}
        self.contents: dict[Path, list[Any]] = {}
        while self._pending:
            mixed = self._pending.pop()
            for column in _split(mixed, map(type, mixed.objects)):
                self._examine(column)

    def _examine(self, column: _Column) -> None:
        """Examine objects of one type."""
        objects = column.objects
        kind: type = type(objects[0])
        if kind in _EXACT or (kind is str and not _has_surrogate("".join(objects))):
            self._add_leaves([column])
        elif kind is str:
            self._add_leaves(_split(column, [_has_surrogate(each) and each for each in objects]))
        elif kind is datetime:
            self._add_leaves(_split(column, map(_zone_of, objects)))
        elif len(column.path) > _PATH_LENGTH_MAX:
            self.excluded.update(column.owners)
        elif kind in CONTAINERS:
            self._add_containers(self._without_shared(column), kind)
        elif (slots := _slots_of_record(kind, self._codec)) is not None:
            self._add_records(self._without_shared(column), kind, slots)
        elif issubclass(kind, enum.Enum) and not has_own_hooks(kind):
            self._add_leaves(_split(column, map(id, objects)))
        elif kind in CONVERSIONS and kind is not bytearray:
            self._add_leaves(_split(column, map(repr, objects)))
        else:
            self.excluded.update(column.owners)

    def _without_shared(self, column: _Column) -> _Column:
        """Exclude the owners of shared objects. That also ends each cycle."""
        if are_private(column.objects):
            return column
        is_private = each_is_private(column.objects)
        is_kept = list(map(max, is_private, map(_is_constant, column.objects)))
        self.excluded.update(
            owner for owner, keeps in zip(column.owners, is_kept, strict=True) if not keeps
        )
        objects, owners = compress(column.objects, is_kept), compress(column.owners, is_kept)
        return _Column(column.path, list(objects), list(owners))

    def _add_leaves(self, columns: list[_Column]) -> None:
        for path, objects, owners in columns:
            self.paths[path] = owners
            self.contents[path] = objects

    def _add_records(self, column: _Column, kind: type, slots: list[Any]) -> None:
        """Add all that records refer to, also what is not stored."""
        path, objects, owners = column
        self.paths[path] = owners
        if issubclass(kind, tuple):
            self._add_items(column, "items", objects)
        for slot in slots:
            try:
                found = list(map(slot.__get__, objects))
            except AttributeError:
                found = [_read_slot(slot, record) for record in objects]
            self._pending.append(_Column((*path, slot, slot.__name__), found, owners))
        if kind.__dictoffset__:
            found = list(map(object.__getattribute__, objects, repeat("__dict__")))
            self._pending.append(_Column((*path, "__dict__"), found, owners))

    def _add_containers(self, column: _Column, kind: type) -> None:
        if kind in (dict, set) and not _ATTRIBUTE_HOLDERS.isdisjoint(column.path[-2:-1]):
            for part in _split(column, map(tuple if kind is dict else frozenset, column.objects)):
                self._add_attributes(part, kind)
            return
        for part in _split(column, map(_detail_of, column.objects)):
            self.paths[part.path] = part.owners
            self._add_items(part, "items", part.objects)
            if kind in MAPPINGS:
                self._add_items(part, "values", list(map(methodcaller("values"), part.objects)))

    def _add_attributes(self, column: _Column, kind: type) -> None:
        """Add containers with equal names."""
        path, objects, owners = column
        self.paths[path] = owners
        if kind is dict:
            for number, found in enumerate(zip(*map(dict.values, objects), strict=True)):
                self._pending.append(_Column((*path, number), list(found), owners))

    def _add_items(self, column: _Column, name: str, containers: list[Any]) -> None:
        path = (*column.path, name)
        lengths = self.contents[path] = list(map(len, containers))
        if containers and type(containers[0]) in SETS:
            containers = [sorted(each) if _has_only_text(each) else each for each in containers]
        owners = chain.from_iterable(map(repeat, column.owners, lengths))
        self._pending.append(_Column(path, list(chain.from_iterable(containers)), list(owners)))


def _split(column: _Column, details: Iterable[Hashable]) -> list[_Column]:
    """Move the objects into a column for each of their details, and add the detail to its path."""
    path, objects, owners = column
    details = list(details)
    distinct = dict.fromkeys(details)
    if len(distinct) == 1:
        return [_Column((*path, *distinct), objects, owners)]
    places: dict[Hashable, list[int]] = {detail: [] for detail in distinct}
    for at, detail in enumerate(details):
        places[detail].append(at)
    parts = [
        _Column((*path, detail), [objects[at] for at in found], [owners[at] for at in found])
        for detail, found in places.items()
    ]
    objects.clear()
    return parts


def _has_surrogate(text: str) -> bool:
    return not text.isascii() and bool(_SURROGATE.search(text))


def _zone_of(time: datetime) -> Hashable:
    return repr(time.tzinfo), time.fold


def _has_only_text(container: Iterable[Any]) -> bool:
    return _TEXT.issuperset(map(type, container))


def _is_constant(value: Any) -> bool:
    is_immutable = isinstance(value, tuple | frozenset) and not type(value).__dictoffset__
    return is_immutable and _LEAVES.issuperset(map(type, value))


def _detail_of(container: Any) -> Hashable:
    """Return what a container has besides its items."""
    kind = type(container)
    if kind in SETS:  # the order of a set of texts differs between processes anyway
        return None if _has_only_text(container) else tuple(container)
    if kind is defaultdict:
        return container.default_factory  # type: ignore[no-any-return]
    return container.maxlen if kind is deque else None


def _read_slot(slot: Any, record: Any) -> Any:
    try:
        return slot.__get__(record)
    except AttributeError:
        return _Missing.SLOT


@functools.lru_cache(maxsize=1024)
def _slots_of_record(kind: type, codec: ValueCodec) -> list[Any] | None:
    """Return the descriptors of all slots of a class.

    The result is None unless the class is stored by attributes, and restored without a setter or a
    constructor, which might change some values and not others. It is also None for a class with
    copy hooks, because ``Table.copy`` runs them only for loaded rows.
    """
    if not codec.is_record(kind) or has_own_hooks(kind):
        return None
    layout = records.layout_of(kind)
    has_setters = not layout.managed.isdisjoint(layout.fields)
    if layout.runs_own_code and (has_setters or models.is_struct(kind)):
        return None
    members = [member for base in kind.__mro__ for member in vars(base).copy().values()]
    return [member for member in members if type(member) is MemberDescriptorType]
