"""Copies a state as writing and reading a snapshot would, but without the JSON in between.

Such a copy replaces the state after an undo or a large migration. ``copy.deepcopy`` is unsuitable
for that: it calls ``__deepcopy__``, the constructors of exceptions and the ``append`` of list
subclasses, and it ignores ``register_type``. Each of these can alter an object.

The copy is recursive, which is fastest. If the stack is too short for that, the value is copied
again with a stack of generators. Members can differ in which way they take, so both ways must visit
the objects in the same order, and give the same result.
"""

from __future__ import annotations

import copy
import functools
from collections import deque
from collections.abc import Generator
from typing import Any, Final

from consensus.codec.current import active_release
from consensus.codec.cycles import is_filled
from consensus.codec.kinds import protocol, records
from consensus.codec.kinds.forms import Form
from consensus.codec.plain import SCALARS
from consensus.codec.state.children import CONTAINERS, MAPPINGS, has_children
from consensus.codec.state.copying import Copier, _are_constants, deep_copy
from consensus.codec.state.sharing import is_mutable
from consensus.codec.table.mapping import Table
from consensus.codec.values import ValueCodec
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import COPIES_OF_LINKED_OBJECTS

_CREATION: Final = ("new", "call", "keywords")
"""The keys of a ``protocol`` content that are needed before the object exists."""
_CONVERTED_DEPTH_MAX: Final = 5_000
"""Ends the copy of an object that is inside its own encoding. No snapshot nests so deeply."""

_Steps = Generator[Any, Any, Any]
"""Yields each object to copy, receives its copy, and returns the result."""


@functools.lru_cache(maxsize=256)
def _keeping_order(codec: ValueCodec) -> ValueCodec:
    codec = copy.copy(codec)
    codec.keeps_order = True
    return codec


class SnapshotCopier(Copier):
    """Copies each object through the form in which a machine's codec stores it."""

    def __init__(self, codec: ValueCodec) -> None:
        super().__init__(deep_copy)
        self._codec = _keeping_order(codec)
        self._empty: set[int] = set()
        """The ``id`` of each record whose copy exists, but has no attributes yet."""
        self._converted_depth = 0

    def copy_completely(self, value: Any) -> Any:
        """Return the copy of a value. After an error, ``copies`` has no part of that value.

        Raises:
            Exception: the value has an unsupported type, or code of its class has raised.
        """
        count = len(self.copies)
        try:
            if fast_paths.ENABLED or not COPIES_OF_LINKED_OBJECTS.applies_in(active_release()):
                return self.copy(value)
        except Exception as error:
            self._keep_first(count)
            is_too_deep = RecursionError in (type(error), type(error.__context__))
            if not (is_too_deep and COPIES_OF_LINKED_OBJECTS.applies_in(active_release())):
                raise
        try:
            return self._copy_without_recursion(value)
        except Exception:
            self._keep_first(count)
            raise

    def _keep_first(self, count: int) -> None:
        self._empty.clear()
        self._converted_depth = 0
        while len(self.copies) > count:
            self.copies.popitem()

    def _existing_copy(self, value: Any) -> Any:
        new = self.copies[id(value)]
        if id(value) in self._empty:
            # The record contains itself. A set or dictionary inside it may need its hash now.
            self._empty.remove(id(value))
            slots = records.slots_of(new.__class__)
            for name, item in records.stored_attributes(value).items():
                if is_mutable(item, self._codec):
                    continue
                if name in slots:
                    slots[name].__set__(new, item)
                else:
                    vars(new)[name] = item
        return new

    def _new_copy(self, value: Any, kind: Any) -> Any:
        # Records are copied here, because a further frame would reduce the possible depth.
        codec, key = self._codec, id(value)
        if kind in CONTAINERS:
            if kind is set and COPIES_OF_LINKED_OBJECTS.applies_in(active_release()):
                items = self.copies[key] = set[Any]()
                for item in value:
                    items.add(self.copy(item))
                return items
            parts = []
            for item in value:
                parts.append(self.copy(item))  # noqa: PERF401 (a comprehension needs a frame)
            return kind(parts)
        if kind is Table:
            return self._copy_table(value)
        form = codec.form_of(kind)
        if form is None:
            raise TypeError(f"an object of type {kind.__name__} cannot be replicated")
        if not form.has_children:  # only the wrappers of pydantic can be mutable
            return self._copy_other(value, self.copies) if form.family == "pydantic" else value
        content = codec.attributes_of(value) if form.is_record else form.content_of(value)
        if form.family == "copy":
            creation = {name: content.pop(name) for name in _CREATION if name in content}
            new = form.value_of(self.copy(creation))
            if self.copies.setdefault(key, new) is new:
                protocol.fill(new, self.copy(content))
            return self.copies[key]
        if not is_filled(codec, kind):
            # In a cycle, copying the content has already copied this object.
            return self.copies.setdefault(key, form.value_of(self.copy(content)))
        self.copies[key] = object.__new__(kind)
        self._empty.add(key)
        return self._fill_record(key, self.copy(content))

    def _fill_record(self, key: int, content: dict[str, Any]) -> Any:
        new = self.copies[key]
        if key not in self._empty and type(new).__dictoffset__:
            vars(new).clear()  # so that the attributes keep their order
        self._empty.discard(key)
        return records.fill(new, content)

    def _copy_table(self, table: Table[Any, Any]) -> Table[Any, Any]:
        """Copy the loaded rows first, so that ``deepcopy`` finds them among the copies."""
        if loaded := table._open:
            self._originals.append(loaded)
            self.copies[id(loaded)] = {order: self.copy(pair) for order, pair in loaded.items()}
        return table.__deepcopy__(self.copies)

    # -- the same copy without recursion ---------------------------------------------------------

    def _copy_without_recursion(self, value: Any) -> Any:
        stack, result = [self._steps(value)], None
        while stack:
            try:
                result = stack[-1].send(result)
            except StopIteration as done:
                stack.pop()
                result = done.value
            else:
                if type(result) not in SCALARS:
                    stack.append(self._steps(result))
                    result = None
        return result

    def _steps(self, value: Any) -> _Steps:
        kind, key, codec = type(value), id(value), self._codec
        is_flat = kind in CONTAINERS and kind not in MAPPINGS and _are_constants(map(type, value))
        if key in self.copies or is_flat or not has_children(kind, codec):
            return self.copy(value)  # this includes tables, whose rows have a limited depth
        self._originals.append(value)
        if kind in CONTAINERS:
            return (yield from self._container_steps(value, kind))
        form = codec.form_of(kind)
        assert form is not None
        content = codec.attributes_of(value) if form.is_record else form.content_of(value)
        if not is_filled(codec, kind):
            return (yield from self._conversion_steps(key, form, content))
        self.copies[key] = object.__new__(kind)
        self._empty.add(key)
        return self._fill_record(key, (yield content))

    def _container_steps(self, value: Any, kind: Any) -> _Steps:
        new: Any
        if kind in MAPPINGS:
            new = self.copies[id(value)] = value.copy()
            if not _are_constants(map(type, value)):
                new.clear()
            for name, item in value.items():
                new[(yield name)] = yield item
        elif kind is tuple or kind is frozenset:
            items = []
            for item in value:
                items.append((yield item))  # noqa: PERF401 (a comprehension cannot yield)
            new = self.copies[id(value)] = kind(items)
        else:
            new = self.copies[id(value)] = deque(maxlen=value.maxlen) if kind is deque else kind()
            add = new.add if kind is set else new.append
            for item in value:
                add((yield item))
        return new

    def _conversion_steps(self, key: int, form: Form, content: Any) -> _Steps:
        self._converted_depth += 1
        if self._converted_depth > _CONVERTED_DEPTH_MAX:
            raise RecursionError("an object contains itself")
        if form.family == "copy":
            creation = {name: content.pop(name) for name in _CREATION if name in content}
            new = form.value_of((yield creation))
            if self.copies.setdefault(key, new) is new:
                protocol.fill(new, (yield content))
        else:
            self.copies.setdefault(key, form.value_of((yield content)))
        self._converted_depth -= 1
        return self.copies[key]
