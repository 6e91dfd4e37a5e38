"""Removes the values that a machine names in ``__dropped__`` from its snapshot.

A member keeps them as hidden attributes, so that a rollback finds them. Here the state is decoded
and encoded again, because a dropped value can contain an object to which other values refer.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from types import NoneType
from typing import Any

from consensus.codec import ValueCodec
from consensus.codec.kinds import models
from consensus.codec.kinds.records import UNSET, fields_of
from consensus.codec.reading.decoding import CLASS_FAMILIES, class_of_tag
from consensus.codec.references import ReadObjects
from consensus.codec.state.reader import read_steps
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.source.code import usage_of
from consensus.machines.state.attributes import attribute_names
from consensus.services.descriptions.shapes import oldest_name
from consensus.statemachine import run_steps


def mentioned(dropped: Iterable[str], snapshot: bytes) -> list[str]:
    """Return the dropped names of which a snapshot may have values. This needs no classes."""

    def occurs(name: str) -> bool:
        word = re.escape(json.dumps(name.rpartition(".")[2])[1:-1]).replace(r"\\", r"\\+")
        # A key, or the end of a tag. A row with references has escaped quotes.
        pattern = rf'[".]{word}\\*":|[ .]{word}(\[|\\*",\\*"\$)'
        return re.search(pattern.encode(), snapshot) is not None

    return sorted(filter(occurs, dropped))


class DroppedValues(ValueCodec):
    """A codec that does not read dropped values. A name that is in use again is not dropped.

    Attributes:
        removed: the number of values for each name.
        in_use: the names whose values stay, because the program declares or assigns them.
    """

    def __init__(self, adapter: MethodAdapter) -> None:
        super().__init__(adapter.table.codec.classes)
        self._adapter = adapter
        self._fields: dict[type, dict[str, str]] = {}
        self.removed: Counter[str] = Counter()
        self.in_use: set[str] = set()

    def scrubbed(self, snapshot: bytes) -> Iterator[bytes]:
        """Return the machine's snapshot without the dropped values."""
        machine = self._adapter.machine
        state = run_steps(read_steps([snapshot], self.for_state_of(machine)))
        if type(state) is dict:
            self._remove(state, self._dropped_attributes(type(machine)))
        codec = self._adapter.table.codec.for_state_of(machine)
        has_attributes = not self._adapter.own.dump_state
        return JsonSnapshot(
            type(machine).__name__, state, codec, attributes=has_attributes
        ).chunks()

    def object_of(self, pairs: list[tuple[str, Any]], shared: ReadObjects | None = None) -> Any:
        match pairs:
            case [("$", str(tag)), ("$", content)] if tag.partition(" ")[0] in CLASS_FAMILIES:
                self._remove_fields(tag, content)
        return super().object_of(pairs, shared)

    def _remove_fields(self, tag: str, content: Any) -> None:
        family, _, name = tag.partition(" ")
        kind = class_of_tag(self, tag)
        if kind is NoneType:
            self.removed[name] += 1
            return
        if kind not in self._fields:
            self._fields[kind] = self._dropped_fields(kind)
        if not self._fields[kind]:
            return
        if family == "copy":
            content = content.get("state")
        elif family == "error":
            content = content[1]
        for attributes in content if type(content) is tuple else [content]:  # or also slots
            if type(attributes) is dict:
                self._remove(attributes, self._fields[kind])

    def _remove(self, attributes: dict[str, Any], names: dict[str, str]) -> None:
        """Remove attributes; ``names`` has the entry of ``__dropped__`` for each stored name."""
        for stored in names.keys() & attributes.keys():
            del attributes[stored]
            self.removed[names[stored]] += 1
        for key in attributes.keys() & {UNSET, *models.KEYS}:
            if type(attributes[key]) is dict:
                self._remove(attributes[key], names)
            else:
                attributes[key] = [name for name in attributes[key] if name not in names]

    def _dropped_attributes(self, kind: type) -> dict[str, str]:
        if self._adapter.own.dump_state:  # its keys can be data
            return {}
        dropped = {name: name for name in self._adapter.table.dropped if "." not in name}
        names = self._unused(kind, dropped, attribute_names(kind))
        return names | {f"class.{stored}": name for stored, name in names.items()}

    def _dropped_fields(self, kind: type) -> dict[str, str]:
        owners = {base.__name__ for base in kind.__mro__}
        owners |= {name for name, known in self.classes.by_name().items() if known in kind.__mro__}
        dropped = {}
        for name in self._adapter.table.dropped:
            owner, _, field = name.rpartition(".")
            if owner in owners:
                dropped[field] = name
        return self._unused(kind, dropped, fields_of(kind))

    def _unused(
        self, kind: type, dropped: dict[str, str], declared: Collection[str]
    ) -> dict[str, str]:
        """Return the dropped attributes that a class no longer has, by their stored names."""
        if not dropped:
            return {}
        usage = usage_of(kind)
        used = {
            oldest_name(kind, name) for name in (*declared, *usage.initialized, *usage.assigned)
        }
        stored = {oldest_name(kind, field): name for field, name in dropped.items()}
        self.in_use.update(stored[field] for field in used & stored.keys())
        return {field: name for field, name in stored.items() if field not in used}
