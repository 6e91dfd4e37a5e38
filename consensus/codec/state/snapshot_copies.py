"""Copies a state as writing and reading a snapshot would, but without the JSON in between.

Such a copy replaces the state after an undo or a large migration. ``copy.deepcopy`` is unsuitable
for that: it calls ``__deepcopy__``, the constructors of exceptions and the ``append`` of list
subclasses, and it ignores ``register_type``. Each of these can alter an object.
"""

from __future__ import annotations

import copy
import functools
from typing import Any, Final

from consensus.codec.cycles import is_filled
from consensus.codec.kinds import protocol, records
from consensus.codec.state.children import CONTAINERS
from consensus.codec.state.copying import Copier, deep_copy
from consensus.codec.state.sharing import is_mutable
from consensus.codec.table.mapping import Table
from consensus.codec.values import ValueCodec

_CREATION: Final = ("new", "call", "keywords")
"""The keys of a ``protocol`` content that are needed before the object exists."""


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

    def copy_completely(self, value: Any) -> Any:
        """Return the copy of a value. After an error, ``copies`` has no part of that value.

        Raises:
            Exception: the value has an unsupported type, or code of its class has raised.
        """
        count = len(self.copies)
        try:
            return self.copy(value)
        except Exception:
            self._empty.clear()
            while len(self.copies) > count:
                self.copies.popitem()
            raise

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
            return kind(map(self.copy, value))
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
        new = self.copies[key] = object.__new__(kind)
        self._empty.add(key)
        content = self.copy(content)
        if key not in self._empty and kind.__dictoffset__:
            vars(new).clear()  # so that the attributes keep their order
        self._empty.discard(key)
        return records.fill(new, content)

    def _copy_table(self, table: Table[Any, Any]) -> Table[Any, Any]:
        """Copy the loaded rows first, so that ``deepcopy`` finds them among the copies."""
        if loaded := table._open:
            self._originals.append(loaded)
            self.copies[id(loaded)] = {order: self.copy(pair) for order, pair in loaded.items()}
        return table.__deepcopy__(self.copies)
