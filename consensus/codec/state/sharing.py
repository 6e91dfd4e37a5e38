"""Finds the objects that are in several places of a state and must be restored as one."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from consensus.codec.kinds.records import layout_of
from consensus.codec.ownership import ONE_PLACE, reference_counts
from consensus.codec.plain import SCALARS
from consensus.codec.state.batches import ValueBatch
from consensus.codec.state.children import Siblings, grouped, has_children, known_children
from consensus.codec.table.mapping import Table
from consensus.codec.values import ValueCodec
from consensus.runtime import fast_paths

_STEP_OBJECTS: Final = fast_paths.limit(2_000, large=5)
_MUTABLE_LEAVES: Final = (bytearray, Table)


def is_mutable(value: Any, codec: ValueCodec) -> bool:
    """Return whether a value of supported types, or something in it, can change."""
    pending, seen = [value], {}
    while pending:
        value = pending.pop()
        kind = codec.stored_type(type(value))
        if kind in _MUTABLE_LEAVES:
            return True
        if not has_children(kind, codec) or id(value) in seen:
            continue
        seen[id(value)] = value
        with contextlib.suppress(TypeError):
            if kind not in (tuple, frozenset) and not (
                codec.is_record(kind) and layout_of(kind).is_frozen
            ):
                return True
        pending += known_children(Siblings(kind, [value], []), codec)
    return False


def may_be_shared(holder: dict[str, Any], name: str, codec: ValueCodec) -> bool:
    """Return whether anything else refers to ``holder[name]`` or to a mutable object in it."""
    objects = [holder[name]]
    while objects:
        pairs = zip(reference_counts(objects), objects, strict=True)
        if any(count > ONE_PLACE and is_mutable(each, codec) for count, each in pairs):
            return True
        groups = grouped(objects, list(map(type, objects)))
        objects = [child for group in groups for child in known_children(group, codec)]
    return False


def shared_parts(parts: dict[str, Any], state: Any, codec: ValueCodec) -> list[str]:
    """Return the names of the parts with a mutable object that is in a second place.

    Unlike ``may_be_shared``, it does not need reference counts, but visits the whole state.
    """
    shared = SharedObjects(codec)
    for _ in shared.search([parts, state]):
        pass

    def has_shared(value: Any) -> bool:
        pending = [value]
        for each in pending:  # grows with the objects inside. Each cycle has a shared object
            if id(each) in shared.found:
                return True
            if id(each) not in codec.owner:
                pending += known_children(Siblings(type(each), [each], []), codec)
        return False

    return [name for name, value in parts.items() if has_shared(value)]


class SharedObjects:
    """Notes the objects of one state as they are visited, and finds those in several places."""

    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec
        self._seen: dict[int, Any] = {}
        self._constants: set[int] = set()
        self.found: dict[int, Any] = {}
        """The mutable objects that were visited twice, by ``id``."""

    def visit(self, value: Any) -> bool:
        """Note one place of an object; return whether it is the first."""
        if (key := id(value)) not in self._seen:
            self._seen[key] = value
            return True
        if key not in self.found and key not in self._constants:
            if is_mutable(value, self._codec):
                self.found[key] = value
            else:
                self._constants.add(key)
        return False

    def visit_batch(self, batch: ValueBatch) -> None:
        """Note all objects in a batch."""
        for layer in batch.layers:
            for group in layer.groups:
                self._visit_group(group, layer.objects)

    def search(self, state: Any) -> Iterator[int]:
        """Visit a whole state. Yields the size of each step."""
        codec = self._codec
        pending: list[Iterator[Any]] = [iter([state])]
        while pending:
            objects = list(islice(pending[-1], _STEP_OBJECTS))
            if (visited := len(objects)) < _STEP_OBJECTS:
                pending.pop()
            for kind, members, _ in grouped(objects, list(map(type, objects))):
                if kind is codec.classes.machine:
                    members[:] = [each for each in members if id(each) not in codec.owner]
                stored = codec.stored_type(kind)
                if new := self._visit_group(Siblings(stored, members, []), objects):
                    pending.append(iter(known_children(Siblings(stored, new, []), codec)))
            yield visited

    def _visit_group(self, group: Siblings, layer: list[Any]) -> list[Any]:
        """Note a group of the objects in ``layer``; return the new ones that may be mutable."""
        kind, objects, _ = group
        if kind in SCALARS or not (kind in _MUTABLE_LEAVES or has_children(kind, self._codec)):
            return []
        # Most objects are in only one container, and need not be remembered.
        counts, one_place = reference_counts(objects), ONE_PLACE + (objects is not layer)
        if max(counts, default=0) <= one_place:
            return objects
        pairs = zip(counts, objects, strict=True)
        return [each for count, each in pairs if count <= one_place or self.visit(each)]
