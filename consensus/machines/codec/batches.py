"""Divides a state into batches that take about a millisecond each.

Objects are visited layer by layer and grouped by type, so that the loops over them run in C. The
division depends on values only, which lets hashes rely on it.
"""

from __future__ import annotations

import contextlib
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from operator import attrgetter, methodcaller
from typing import Any, Final, NamedTuple

import attrs

from consensus.machines.codec import registry
from consensus.machines.codec.models import generic_origin
from consensus.machines.codec.records import layout_of
from consensus.machines.codec.values import SCALARS, SETS, ValueCodec

MAPPINGS: Final = frozenset({dict, OrderedDict, Counter, defaultdict})
CONTAINERS: Final = MAPPINGS | {list, tuple, deque, *SETS}

# These numbers are part of the definition of hashes.
_WEIGHT_MAX: Final = 6_000
"""Each object weighs 1, and text additionally 1 for every 32 characters."""
_LAYERS_MAX: Final = 12

_flatten: Final = chain.from_iterable
_PLAIN: Final = SCALARS | {list, dict}


class Group(NamedTuple):
    """The objects of one type in one layer."""

    kind: type
    objects: list[Any]
    names: list[str]
    """For each record, the names of its attributes."""


@attrs.define
class Batch:
    """Some values and everything that they contain."""

    layers: list[tuple[list[type], list[Group]]] = attrs.Factory(list)
    """For each depth, the stored type of every object, and the groups."""
    types: set[type] = attrs.Factory(set)
    weight: int = 0
    has_skipped: bool = False

    def contains_any(self, objects: Mapping[int, Any]) -> bool:
        """Return whether one of ``objects``, which are listed by ``id``, is in the batch."""
        return bool(objects) and any(
            not objects.keys().isdisjoint(map(id, group.objects))
            for _, groups in self.layers
            for group in groups
            if group.kind not in SCALARS
        )

    def is_plain(self, codec: ValueCodec) -> bool:
        """Return whether the batch needs no tags."""
        return self.types <= _PLAIN and all(
            codec.are_names(_flatten(group.objects))
            for _, groups in self.layers
            for group in groups
            if group.kind is dict
        )


def has_children(kind: type, codec: ValueCodec) -> bool:
    """Return whether objects of a stored type can contain mutable objects."""
    return kind in CONTAINERS or kind in registry.BY_TYPE or codec.is_record(kind)


def grouped(objects: list[Any], types: list[type]) -> Iterator[Group]:
    """Yield the objects by type, in the order in which the types first occur."""
    groups: dict[type, list[Any]] = {kind: [] for kind in dict.fromkeys(types)}
    if len(groups) == 1:
        groups[types[0]] = objects
    else:
        deque(map(list.append, map(groups.__getitem__, types), objects), maxlen=0)
    return (Group(kind, members, []) for kind, members in groups.items())


def children_of(group: Group, codec: ValueCodec) -> Iterable[Any]:
    """Return the objects directly inside those of a group, and fill in ``group.names``."""
    kind, objects, _ = group
    if kind in MAPPINGS:
        # dict.values is faster, but ignores the order of an OrderedDict.
        values: Any = dict.values if kind is dict and codec.exact else methodcaller("values")
        return chain(_flatten(objects), _flatten(map(values, objects)))
    if kind in SETS and codec.canonical:
        return _flatten(sorted(items, key=codec.text) for items in objects)
    if kind in CONTAINERS:
        return _flatten(objects)
    if codec.is_record(kind):
        return _attributes_of(group, codec)
    if kind in registry.BY_TYPE:
        return list(map(registry.BY_TYPE[kind].content_of, objects))
    return ()


def _attributes_of(group: Group, codec: ValueCodec) -> Iterable[Any]:
    kind, objects, names = group
    layout = layout_of(kind)
    fields = sorted(layout.fields)
    if len(fields) > 1 and not layout.other_slots and not layout.is_model:
        has_dict = hasattr(objects[0], "__dict__")
        if not has_dict or set(fields).issuperset(_flatten(map(vars, objects))):
            with contextlib.suppress(AttributeError):  # a field is not set
                children = list(_flatten(map(attrgetter(*fields), objects)))
                names += [",".join(fields)] * len(objects)
                return children
    contents = list(map(codec.attributes_of, objects))
    names += map(",".join, contents)
    return list(_flatten(map(dict.values, contents)))


def _grouped_type(kind: type, codec: ValueCodec) -> type:
    """Return the stored type. Hashes equate ``Page[int]`` and ``Page``, as a restore may."""
    origin = codec.canonical and kind not in registry.BY_TYPE and generic_origin(kind)
    return origin or codec.stored_type(kind)


def _batch_of(objects: list[Any], codec: ValueCodec, skipped: Mapping[int, Any]) -> Batch | None:
    """Return the batch of some values, or None if they are too large for one."""
    batch = Batch()
    for _ in range(_LAYERS_MAX):
        batch.weight += len(objects)
        if skipped and not skipped.keys().isdisjoint(map(id, objects)):
            objects = [each for each in objects if id(each) not in skipped]
            batch.has_skipped = True
        types = list(map(type, objects))
        batch.types.update(types)
        if not codec.exact or (codec.canonical and not batch.types <= _PLAIN):
            stored = {kind: _grouped_type(kind, codec) for kind in batch.types}
            if any(kind is not other for kind, other in stored.items()):
                types = list(map(stored.__getitem__, types))
        groups = list(grouped(objects, types))
        batch.layers.append((types, groups))
        objects = []
        for group in groups:
            if group.kind in (str, bytes, bytearray):
                batch.weight += sum(map(len, group.objects)) // 32
            elif group.kind in CONTAINERS and sum(map(len, group.objects)) > _WEIGHT_MAX:
                return None
            elif group.kind not in SCALARS:
                if group.kind not in CONTAINERS:
                    batch.weight += 5 * len(group.objects)  # converted in Python
                if batch.weight <= _WEIGHT_MAX:
                    objects += children_of(group, codec)
        if batch.weight + len(objects) > _WEIGHT_MAX:
            return None
        if not objects:
            return batch
    return None


def batches_of(
    values: Iterable[Any], codec: ValueCodec, skipped: Mapping[int, Any]
) -> Iterator[tuple[list[Any], Batch | None]]:
    """Yield consecutive values with their batch, or a single value with None.

    Such a value is too large, or cannot be converted: the caller must look into it. Objects whose
    ``id`` is in ``skipped`` are left out of batches.
    """
    remaining, count = iter(values), 8
    waiting: list[Any] = []
    while True:
        waiting += islice(remaining, max(0, count - len(waiting)))
        if not (items := waiting[:count]):
            return
        try:
            batch = _batch_of(items, codec, skipped)
        except TypeError:
            batch = None
        if batch is None and len(items) > 1:
            count = max(1, len(items) // 4)
            continue
        del waiting[: len(items)]
        yield items, batch
        if batch is not None:
            count = max(1, min(4 * count, count * _WEIGHT_MAX * 2 // (3 * batch.weight)))
