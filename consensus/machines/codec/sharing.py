"""Finds the objects that are in several places of a state and must be restored as one."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator
from itertools import islice
from sys import getrefcount
from typing import Any, Final

from consensus.machines.codec.children import Siblings, children_of, grouped, has_children
from consensus.machines.codec.records import layout_of
from consensus.machines.codec.table import Table
from consensus.machines.codec.values import SCALARS, ValueCodec

_STEP_OBJECTS: Final = 2_000
_MUTABLE_LEAVES: Final = (bytearray, Table)


def _reference_counts(objects: list[Any]) -> list[int]:
    return list(map(getrefcount, objects))


_ONE_PLACE: Final = _reference_counts([[]])[0] + 1
"""The count of an object that only one container refers to. Such objects, which are the majority,
need not be remembered."""


def _children(group: Siblings, codec: ValueCodec) -> Iterable[Any]:
    try:
        return children_of(group, codec)
    except TypeError:  # the encoder reports it, with the path
        return ()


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
        pending += _children(Siblings(kind, [value], []), codec)
    return False


def may_be_shared(holder: dict[str, Any], name: str, codec: ValueCodec) -> bool:
    """Return whether anything else refers to ``holder[name]`` or to a mutable object in it."""
    objects = [holder[name]]
    while objects:
        pairs = zip(_reference_counts(objects), objects, strict=True)
        if any(count > _ONE_PLACE and is_mutable(each, codec) for count, each in pairs):
            return True
        groups = grouped(objects, list(map(type, objects)))
        objects = [child for group in groups for child in _children(group, codec)]
    return False


def find_shared(
    state: Any, codec: ValueCodec, shared: dict[int, Any], types: set[type]
) -> Iterator[int]:
    """Add the shared mutable objects to ``shared``, by ``id``, and all classes to ``types``.

    Yields the size of each step.
    """
    seen: dict[int, Any] = {}
    constants: set[int] = set()
    pending: list[Iterator[Any]] = [iter([state])]
    while pending:
        objects = list(islice(pending[-1], _STEP_OBJECTS))
        if (visited := len(objects)) < _STEP_OBJECTS:
            pending.pop()
        kinds = set(map(type, objects))
        stored = {kind: codec.stored_type(kind) for kind in kinds - SCALARS}
        types.update(stored.values())
        wanted = {
            kind for kind in stored if kind in _MUTABLE_LEAVES or has_children(stored[kind], codec)
        }
        if wanted != kinds:
            objects = [each for each in objects if type(each) in wanted] if wanted else []
        if codec.classes.machine in wanted:
            objects = [each for each in objects if id(each) not in codec.owner]
        counts = _reference_counts(objects)
        new = objects if max(counts, default=0) <= _ONE_PLACE else []
        for count, each in zip(counts, objects, strict=True) if not new else ():
            if count <= _ONE_PLACE:
                new.append(each)
            elif id(each) not in seen:
                seen[id(each)] = each
                new.append(each)
            elif id(each) not in shared and id(each) not in constants:
                if is_mutable(each, codec):
                    shared[id(each)] = each
                else:
                    constants.add(id(each))
        if len(wanted) == 1 and new:
            groups: Iterable[Siblings] = [Siblings(stored[wanted.pop()], new, [])]
        else:
            groups = grouped(new, list(map(stored.__getitem__, map(type, new))))
        pending += (iter(_children(group, codec)) for group in groups)
        yield visited
