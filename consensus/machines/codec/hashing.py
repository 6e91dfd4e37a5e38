"""Hashes of a state that are equal on all members whose states are equal.

A hash covers types, values and the order of dictionaries. It does not cover what may differ between
correct members: the order of sets and of attributes, cached properties, and whether equal objects
are one object (a module's constant in the state is a copy after a restore). Only in an attribute
with an object that contains itself does it matter which mutable objects are one object.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict, deque
from collections.abc import Generator, Iterable
from datetime import datetime
from itertools import islice
from typing import Any, Final
from uuid import UUID

from consensus.machines.codec import registry
from consensus.machines.codec.batches import ValueBatch, batches_of
from consensus.machines.codec.children import CONTAINERS, Siblings, children_of, has_children
from consensus.machines.codec.conversions import is_fixed_zone
from consensus.machines.codec.errors import in_state
from consensus.machines.codec.records import UNCHANGED, UNSET, caches_of
from consensus.machines.codec.sharing import is_mutable
from consensus.machines.codec.table import Table
from consensus.machines.codec.values import SCALARS, SETS, ValueCodec

WHOLE_STATE: Final = "state"
"""The only part of a state that is not a dictionary of attributes."""

_ATTRIBUTES_MAX: Final = 256
_GRAPH_OBJECTS: Final = 500
_SET_ITEMS: Final = 500
_CHARACTERS: Final = 256 * 1024

_Work = Generator[list[Any], bytes, bytes]
"""Yields an empty list after a step, or a list with a large value to receive its digest."""


def hash_steps(
    state: Any, codec: ValueCodec, *, attributes: bool = True
) -> Generator[None, None, dict[str, bytes]]:
    """Return the hash of each attribute, after steps of a few milliseconds.

    The state must not change meanwhile. With ``attributes=False`` its keys are data, which must
    not appear in reports.

    Raises:
        TypeError: the state cannot be stored.
    """
    if not attributes and type(state) is dict:  # perhaps derived from the attributes
        ignored = caches_of(codec.classes.machine) | {UNSET, UNCHANGED}
        if any(name in state for name in ignored):
            state = {name: value for name, value in state.items() if name not in ignored}
    parts = {WHOLE_STATE: state}
    if attributes and isinstance(state, dict) and codec.are_names(state):
        names = state.keys() - caches_of(codec.classes.machine) - {UNSET, UNCHANGED}
        parts = {name: state[name] for name in sorted(names)}
        if len(parts) > _ATTRIBUTES_MAX:
            parts = {WHOLE_STATE: parts}
    options: dict[str, Any] = {"exact": codec.exact, "keeps_supported": codec.keeps_supported}
    hasher = _StateHasher(ValueCodec(codec.classes, canonical=True, **options), codec.owner)
    hashes = {}
    for name, value in parts.items():
        with in_state(f".{name}"):
            hashes[name] = yield from hasher.digest(value)
    return hashes


class _StateHasher:
    def __init__(self, codec: ValueCodec, owner: dict[int, Any]) -> None:
        self._codec = codec
        self._owner = owner
        self._large: dict[int, tuple[Any, bytes]] = {}
        """Large values by ``id``, each with its digest, which is empty while it is computed."""

    def digest(self, value: Any) -> Generator[None, None, bytes]:
        """Return the digest of a value of any depth."""
        stack: list[tuple[Any, _Work]] = [(None, self._sequence(b"", [value]))]
        answer: Any = None
        while stack:
            try:
                request = stack[-1][1].send(answer)
            except StopIteration as done:
                finished, answer = stack.pop()[0], done.value
                self._large[id(finished)] = finished, answer
                continue
            answer = None
            if request and id(request[0]) in self._large:
                if not (answer := self._large[id(request[0])][1]):
                    self._large.clear()
                    return (yield from self._graph_digest(value))
            elif request:
                self._large[id(request[0])] = request[0], b""
                stack.append((request[0], self._large_value(request[0])))
            yield
        return bytes(answer)

    def _graph_digest(self, value: Any) -> Generator[None, None, bytes]:
        """Return the digest of a value with cycles. Each mutable object is visited once."""
        digest, codec = hashlib.sha256(b"graph"), self._codec
        seen = {key: (-1, machine) for key, machine in self._owner.items()}
        pending = deque([iter([value])])
        while pending:
            objects = list(islice(pending[0], _GRAPH_OBJECTS))
            if len(objects) < _GRAPH_OBJECTS:
                pending.popleft()
            new, others = [], list[tuple[int, int | str]]()
            for at, each in enumerate(objects):
                if type(each) in SCALARS:
                    new.append(each)
                elif id(each) in seen:
                    others.append((at, seen[id(each)][0]))
                elif is_mutable(each, codec):
                    seen[id(each)] = len(seen), each
                    new.append(each)
                else:
                    others.append((at, codec.text(each)))
            groups = (batch := ValueBatch()).add_layer(new, codec)
            pending += [iter(children_of(group, codec)) for group in groups]
            digest.update(self._batch_bytes(batch) + repr(others).encode())
            yield
        return digest.digest()

    def _large_value(self, value: Any) -> _Work:
        kind = self._codec.stored_type(type(value))
        digest = hashlib.sha256(self._name(kind).encode())
        if kind in SETS:
            items, total = iter(value), 0
            while texts := list(map(self._codec.order_key, islice(items, _SET_ITEMS))):
                total += sum(
                    int.from_bytes(hashlib.sha256(text.encode()).digest()) for text in texts
                )
                yield []
            digest.update(b"%x" % total)
        elif kind in (str, bytes, bytearray):
            for start in range(0, len(value), _CHARACTERS):
                part = value[start : start + _CHARACTERS]
                digest.update(part.encode(errors="surrogatepass") if kind is str else part)
                yield []
        else:
            group = Siblings(kind, [value], [])
            children = children_of(group, self._codec)
            return (yield from self._sequence(self._group_bytes(group), children))
        return digest.digest()

    def _sequence(self, start: bytes, values: Iterable[Any]) -> _Work:
        digest = hashlib.sha256(start)
        for items, batch in batches_of(values, self._codec, self._owner):
            if batch is None:
                digest.update(b"#" + (yield items))
            else:
                digest.update(self._batch_bytes(batch))
                yield []
        return digest.digest()

    def _batch_bytes(self, batch: ValueBatch) -> bytes:
        parts = []
        for types, groups in batch.layers:
            numbers = {group.kind: chr(number) for number, group in enumerate(groups)}
            order = "".join(map(numbers.__getitem__, types)) if len(groups) > 1 else ""
            parts += [f"/{len(types)}:{order}".encode(), *map(self._group_bytes, groups)]
        return b"".join(parts)

    def _group_bytes(self, group: Siblings) -> bytes:
        """Describe the objects of a group, without what the next layer contains."""
        kind, objects, names = group
        facts: list[Any] = objects
        if kind in CONTAINERS:
            facts = list(map(len, objects))
            if kind is deque:
                facts += (each.maxlen for each in objects)
            elif kind is defaultdict:
                facts += map(self._codec.factory_name, objects)
        elif has_children(kind, self._codec):
            facts = names
            if (form := self._codec.form_of(kind)) and form.family == "class":
                self._codec.classes.name_of(kind)  # raises the same error as a snapshot
        elif kind is Table:
            facts = [f"{self._codec.rows_of(each).digest:x}" for each in objects]
        elif kind is UUID:
            facts = [each.int for each in objects]
        elif kind is datetime:
            for zone in {type(each.tzinfo): each.tzinfo for each in objects}.values():
                self._codec.text(zone)  # raises the same error as a snapshot
            facts = [f"{each.isoformat()} {each.fold} {each.tzinfo}" for each in objects]
        return f"{self._name(kind)}{self._codec.container_text(facts, None, '')}".encode()

    def _name(self, kind: type) -> str:
        if kind in registry.BY_TYPE:
            return registry.BY_TYPE[kind].name
        return "timezone" if is_fixed_zone(kind) else kind.__name__.partition("[")[0]
