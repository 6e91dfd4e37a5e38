"""Divides a state into batches that take about a millisecond each.

The division depends on values only, which lets hashes rely on it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from inspect import isfunction
from itertools import chain, islice
from typing import Any, Final, NamedTuple

import attrs

from consensus.codec.columns import SHARED
from consensus.codec.kinds import registry
from consensus.codec.kinds.models import generic_origin
from consensus.codec.kinds.records import layout_of
from consensus.codec.plain import SCALARS
from consensus.codec.state.children import CONTAINERS, Siblings, children_of, grouped
from consensus.codec.table.mapping import Table
from consensus.codec.values import ValueCodec

# These numbers are part of the definition of hashes.
WEIGHT_MAX: Final = 6_000
"""Each object weighs 1, and text additionally 1 for every 32 characters."""
_LAYERS_MAX: Final = 12

_PLAIN: Final = SCALARS | {list, dict}


class BatchLayer(NamedTuple):
    """The objects at one depth."""

    objects: list[Any]
    types: list[type]
    """The stored type of every object."""
    groups: list[Siblings]


@attrs.define
class ValueBatch:
    """Some values and everything that they contain."""

    layers: list[BatchLayer] = attrs.Factory(list)
    types: set[type] = attrs.Factory(set)
    weight: int = 0
    has_skipped: bool = False

    def add_layer(self, objects: list[Any], codec: ValueCodec) -> list[Siblings]:
        """Add the objects of the next depth, and return their groups."""
        types = list(map(type, objects))
        groups = grouped(objects, types)
        kinds = [group.kind for group in groups]
        self.types.update(kinds)
        if not codec.exact or (codec.canonical and not _PLAIN.issuperset(kinds)):
            stored = {kind: _grouped_type(kind, codec) for kind in kinds}
            if kinds != list(stored.values()):
                types = list(map(stored.__getitem__, types))
                groups = grouped(objects, types)
        self.layers.append(BatchLayer(objects, types, groups))
        return groups

    def contains_any(self, objects: Mapping[int, Any]) -> bool:
        """Return whether one of ``objects``, which are listed by ``id``, is in the batch."""
        return bool(objects) and any(_has_any(each.groups, objects) for each in self.layers)

    def columns(self, names: Collection[str]) -> dict[str, tuple[list[Any], set[type]]] | None:
        """Return each attribute's values and their types, if all values have these attributes."""
        (kind, records, found), *others = self.layers[0].groups
        if others or len(self.layers) < 2 or found.count(found[0]) != len(records):
            return None
        order, (children, types, _) = found[0].split(","), self.layers[1]
        has_getters = layout_of(kind).managed.intersection(order) or isfunction(
            kind.__getattribute__
        )
        if (
            sorted(order) != sorted(names)
            or len(children) != len(order) * len(records)  # a name contains a comma
            or (has_getters and kind.__dictoffset__)  # they may return other than stored values
            or SHARED in order
            or (kind.__dictoffset__ and len(set(map(tuple, map(vars, records)))) > 1)  # the order
        ):
            return None
        places = {name: slice(order.index(name), None, len(order)) for name in names}
        return {name: (children[place], set(types[place])) for name, place in places.items()}

    def inside(self) -> ValueBatch:
        """Return the batch of the objects in the values, for an exact codec."""
        types = {group.kind for layer in self.layers[1:] for group in layer.groups}
        return ValueBatch(self.layers[1:], types)

    def is_plain(self, codec: ValueCodec) -> bool:
        """Return whether the batch needs no tags."""
        return self.types <= _PLAIN and all(
            codec.are_names(chain.from_iterable(group.objects))
            for layer in self.layers
            for group in layer.groups
            if group.kind is dict
        )


def _has_any(groups: list[Siblings], objects: Mapping[int, Any]) -> bool:
    others = (group.objects for group in groups if group.kind not in SCALARS)
    return not objects.keys().isdisjoint(map(id, chain.from_iterable(others)))


def _grouped_type(kind: type, codec: ValueCodec) -> type:
    """Return the stored type. Hashes equate ``Page[int]`` and ``Page``, as a restore may."""
    origin = codec.canonical and kind not in registry.BY_TYPE and generic_origin(kind)
    return origin or codec.stored_type(kind)


def _batch_of(
    objects: list[Any], codec: ValueCodec, skipped: Mapping[int, Any], weight_max: int
) -> ValueBatch | None:
    """Return the batch of some values, or None if they are too large for one."""
    batch = ValueBatch()
    for _ in range(_LAYERS_MAX):
        batch.weight += len(objects)
        known_types = set(batch.types)
        groups = batch.add_layer(objects, codec)
        if skipped and _has_any(groups, skipped):
            batch.has_skipped, batch.types = True, known_types
            batch.layers.pop()
            groups = batch.add_layer([each for each in objects if id(each) not in skipped], codec)
        objects = []
        for group in groups:
            if group.kind in (str, bytes, bytearray):
                batch.weight += sum(map(len, group.objects)) // 32
            elif (group.kind is Table and not codec.canonical) or (
                group.kind in CONTAINERS and sum(map(len, group.objects)) > weight_max
            ):
                return None
            elif group.kind not in SCALARS:
                if group.kind not in CONTAINERS:
                    batch.weight += 5 * len(group.objects)  # converted in Python
                if batch.weight <= weight_max:
                    objects += children_of(group, codec)
        if batch.weight + len(objects) > weight_max:
            return None
        if not objects:
            return batch
    return None


def batches_of(
    values: Iterable[Any],
    codec: ValueCodec,
    skipped: Mapping[int, Any],
    weight_max: int = WEIGHT_MAX,
) -> Iterator[tuple[list[Any], ValueBatch | None]]:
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
            batch = _batch_of(items, codec, skipped, weight_max)
        except TypeError:
            batch = None
        if batch is None and len(items) > 1:
            count = max(1, len(items) // 4)
            continue
        del waiting[: len(items)]
        yield items, batch
        if batch is not None:
            count = max(1, min(4 * count, count * weight_max * 2 // (3 * batch.weight)))
