"""Exact copies and comparisons of values.

``pickle`` and ``copy.deepcopy`` call hooks such as ``__getstate__``, which may omit attributes.
"""

from __future__ import annotations

import contextlib
import copy
import copyreg
import enum
import marshal
import pickle
from collections import deque
from collections.abc import Callable, Set
from functools import lru_cache, partial
from typing import Any, Final

from consensus.codec.kinds import records
from consensus.codec.kinds.conversions import FIRST_CONVERSIONS, FIXED_TYPES
from consensus.codec.kinds.levels import Level
from consensus.codec.kinds.registry import is_converted
from consensus.codec.plain import SCALARS
from consensus.codec.state.children import (
    CONTAINERS,
    MAPPINGS,
    Siblings,
    children_of,
    has_children,
)
from consensus.codec.table.mapping import Table, current_rows
from consensus.codec.values import SETS, ValueCodec
from consensus.runtime import fast_paths

CLASSLESS_CODEC: Final = ValueCodec(level=Level.TAGGED_2)
"""Knows the types that are copied and compared here. Ordinary objects are left to the caller."""
_COMPARING_CODEC: Final = ValueCodec(level=Level.TAGGED_2, canonical=True)

CONSTANTS: Final = SCALARS | FIXED_TYPES - CONTAINERS - {bytearray}
_are_constants: Final = CONSTANTS.issuperset
_MARSHALLED: Final = SCALARS | {bytes, tuple, list, dict, *SETS}
_MARSHAL_VERSION: Final = 2
"""Later versions spend most of their time on finding repeated objects."""
_HOOKS: Final = (
    *("__deepcopy__", "__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"),
    *("__getnewargs__", "__getnewargs_ex__"),
)
_EXACT_HOOKS: Final = frozenset({"", "attr", "collections", "dataclasses", "enum", "pydantic"})
"""The packages whose hooks keep all attributes. A hook in compiled code has no package."""


def is_constant(kind: type) -> bool:
    """Return whether instances of a supported type contain nothing that can change."""
    is_added = kind not in FIXED_TYPES and is_converted(kind)
    return kind in CONSTANTS or is_added or issubclass(kind, enum.Enum)


def frozen_copy(items: Any, types: Set[type], codec: ValueCodec) -> Callable[[], Any] | None:
    """Return a function that returns the present content of a container, or None.

    Args:
        items: a list or dictionary that nothing else refers to.
        types: the types of all objects in its values.
        codec: knows the classes.
    """
    if not fast_paths.ENABLED:
        return None
    if all(map(is_constant, types)):
        return lambda: items
    with contextlib.suppress(Exception):  # such as an instance of a local class
        if types <= _MARSHALLED:
            return partial(marshal.loads, marshal.dumps(items, _MARSHAL_VERSION))
        if all(_can_freeze(kind, codec) for kind in types):
            return partial(pickle.loads, pickle.dumps(items, pickle.HIGHEST_PROTOCOL))
    return None


def _can_freeze(kind: type, codec: ValueCodec) -> bool:
    if not survives_pickle(kind, codec):
        return False
    if codec.is_record(kind) and not issubclass(kind, tuple):
        layout = records.layout_of(kind)
        if not (layout.managed - layout.deprecated).isdisjoint(layout.fields):
            return False  # a descriptor may keep its value outside the instance
    return kind in FIRST_CONVERSIONS or not has_own_hooks(kind)


def has_own_hooks(kind: Any) -> bool:
    """Return whether ``pickle`` or ``copy.deepcopy`` runs code of the program for an instance."""
    hooks = [getattr(kind, name, None) for name in _HOOKS]
    if records.slots_of(kind) and not hasattr(kind, "__setstate__"):
        hooks.append(kind.__setattr__)
    packages = {(getattr(hook, "__module__", "") or "").partition(".")[0] for hook in hooks}
    return kind in copyreg.dispatch_table or not packages <= _EXACT_HOOKS


def survives_pickle(kind: Any, codec: ValueCodec) -> bool:
    """Return whether ``pickle`` is known to copy instances of a class exactly."""
    if kind in SCALARS or kind is list or kind in FIRST_CONVERSIONS or issubclass(kind, enum.Enum):
        return True
    if not codec.is_record(kind) or hasattr(kind, "__del__"):
        return False
    if (kind.__reduce__, kind.__reduce_ex__) != (object.__reduce__, object.__reduce_ex__):
        return False
    layout = records.layout_of(kind)
    if kind.__getstate__ is object.__getstate__ and not hasattr(kind, "__setstate__"):
        if hasattr(kind, "__getattr__"):  # it would be asked for hooks of an empty object
            return False
        return kind.__setattr__ is object.__setattr__ or not records.slots_of(kind)
    if layout.other_slots:
        return False
    hooks = [getattr(kind, name, None) for name in ("__getstate__", "__setstate__")]
    if layout.is_model:
        return all(getattr(hook, "__module__", "") == "pydantic.main" for hook in hooks)
    names = [getattr(hook, "__name__", "") for hook in hooks]
    generated = (
        ["slots_getstate", "slots_setstate"],
        ["_dataclass_getstate", "_dataclass_setstate"],
    )
    return names in generated and "__getstate__" in vars(kind) and not kind.__dictoffset__


@lru_cache(maxsize=1024)
def has_copy_hooks(kind: type) -> bool:
    """Return whether ``copy.deepcopy`` may copy instances otherwise than by their attributes."""
    with contextlib.suppress(TypeError):
        if survives_pickle(kind, CLASSLESS_CODEC) and CLASSLESS_CODEC.is_record(kind):
            return hasattr(kind, "__deepcopy__") or bool(records.layout_of(kind).managed)
    return True


def deep_copy(value: Any, copies: dict[int, Any]) -> Any:
    """Call ``copy.deepcopy``, and remove its incomplete ``copies`` if it raises."""
    count = len(copies)
    try:
        return copy.deepcopy(value, copies)
    except Exception:
        while len(copies) > count:
            copies.popitem()
        raise


class Copier:
    """Copies values. An object that is in several places is copied once.

    The recursion must not pass through C code, such as ``map``. Calls between Python functions use
    no C stack, so they cannot crash a process that has raised its recursion limit.

    Args:
        copy_other: returns the copy of an object of another type than containers and records. It
            receives the object and the copies so far, like ``copy.deepcopy``.
        obeys_hooks: leaves records with hooks such as ``__deepcopy__`` to ``copy_other``, too.
    """

    def __init__(
        self, copy_other: Callable[[Any, dict[int, Any]], Any], *, obeys_hooks: bool = False
    ) -> None:
        self._copy_other = copy_other
        self._obeys_hooks = obeys_hooks
        self._originals: list[Any] = []  # kept, so that no other object gets their id
        self.copies: dict[int, Any] = {}

    def copy(self, value: Any) -> Any:
        """Return the copy of a value."""
        kind = type(value)
        if kind in CONSTANTS or (kind is tuple and _are_constants(map(type, value))):
            return value
        if (key := id(value)) in self.copies:
            return self._existing_copy(value)
        self._originals.append(value)
        if kind in MAPPINGS:
            new = self.copies[key] = value.copy()
            if not _are_constants(map(type, value)):
                new.clear()
                for name, item in value.items():
                    new[self.copy(name)] = self.copy(item)
            elif not _are_constants(map(type, value.values())):
                for name, item in value.items():
                    if type(item) not in CONSTANTS:
                        new[name] = self.copy(item)
        elif kind is bytearray or (kind in CONTAINERS and _are_constants(map(type, value))):
            new = self.copies[key] = value.copy()
        elif kind is list or kind is deque:
            new = self.copies[key] = [] if kind is list else deque(maxlen=value.maxlen)
            for item in value:
                new.append(self.copy(item))
        else:
            new = self.copies[key] = self._new_copy(value, kind)
        return new

    def _existing_copy(self, value: Any) -> Any:
        return self.copies[id(value)]

    def _new_copy(self, value: Any, kind: Any) -> Any:
        if kind in CONTAINERS:
            items = []
            for item in value:
                items.append(self.copy(item))  # noqa: PERF401 (a comprehension needs a frame)
            return kind(items)
        if kind is Table:
            return value.__deepcopy__(self.copies)
        form = None if self._obeys_hooks and has_copy_hooks(kind) else CLASSLESS_CODEC.form_of(kind)
        try:
            content = form.content_of(value) if form and form.has_children else None
        except TypeError:
            content = None
        if form is None or content is None:
            return self._copy_other(value, self.copies)
        if not form.is_record or issubclass(kind, tuple):
            return form.value_of(self.copy(content))
        new = self.copies[id(value)] = object.__new__(kind)
        return records.fill(new, self.copy(content))


def is_same(first: Any, second: Any) -> bool:
    """Return whether two values are equal, including their types and the order of their keys."""
    pending, seen = [(first, second)], {}
    while pending:
        first, second = pair = pending.pop()
        kind = type(first)
        if first is second or (id(first), id(second)) in seen:
            continue
        seen[id(first), id(second)] = pair
        if kind is not type(second) or (kind in CONTAINERS and len(first) != len(second)):
            return False
        if kind is Table:
            rows, others = current_rows(first), current_rows(second)
            if rows is None or others is None or rows.digest != others.digest:
                return False
            continue
        if kind in SETS or not has_children(kind, CLASSLESS_CODEC):
            if not (kind in SCALARS or is_converted(kind)) or first != second:
                return False
            continue
        groups = Siblings(kind, [first], []), Siblings(kind, [second], [])
        try:
            pending += zip(*(children_of(each, _COMPARING_CODEC) for each in groups), strict=False)
        except TypeError:
            return False
        if groups[0].names != groups[1].names:
            return False
    return True
