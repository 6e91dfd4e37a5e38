"""Hashes of a state that are equal on all members whose states are equal.

A hash covers types, values and the order of dictionaries. It does not cover what may differ between
correct members: the order of sets and of attributes, cached properties, and whether equal objects
are one object (a module's constant in the state is a copy after a restore). Only in an attribute
with an object that contains itself does it matter which mutable objects are one object.

The state must not change while its objects are collected. Their texts are made and hashed later.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections import defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from functools import partial
from itertools import islice
from typing import Any, Final
from uuid import UUID

from consensus.codec.errors import in_state
from consensus.codec.kinds import registry
from consensus.codec.kinds.conversions import is_fixed_zone
from consensus.codec.kinds.records import UNCHANGED, UNSET, caches_of
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.plain import SCALARS
from consensus.codec.state.batches import BatchLayer, ValueBatch, batches_of
from consensus.codec.state.children import CONTAINERS, Siblings, children_of, has_children
from consensus.codec.state.sharing import is_mutable
from consensus.codec.table.mapping import Table
from consensus.codec.tags import factory_name
from consensus.codec.values import SETS, ValueCodec
from consensus.statemachine import run_steps

WHOLE_STATE: Final = "state"
"""The only part of a state that is not a dictionary of attributes."""

_ATTRIBUTES_MAX: Final = 256
_GRAPH_OBJECTS: Final = 500
_SET_ITEMS: Final = 500
_CHARACTERS: Final = 256 * 1024
_SURROGATE_PAIR: Final = re.compile(r"[\ud800-\udbff][\udc00-\udfff]")
_DEFERRED: Final = SCALARS | {bytes, date, timedelta, Decimal, UUID}
"""Types whose instances cannot change, and can all be encoded."""

_Text = Callable[[], bytes]
"""Returns some input of a digest. The result does not depend on later changes of the state."""


class _Digest:
    """A digest whose input is computed later."""

    def __init__(self, *texts: _Text) -> None:
        self.inputs = deque([list(texts)])
        """The texts of each step."""
        self.sha = hashlib.sha256()


_Work = Generator[list[Any], _Digest, _Digest]
"""Yields an empty list after a step, or a list with a large value to receive its digest."""


class DeferredHashes(Mapping[str, bytes]):
    """The hashes of a state that may have changed since. Reading one runs all ``steps``."""

    def __init__(self, by_name: dict[str, _Digest], unfinished: deque[_Digest]) -> None:
        self._by_name = by_name
        self._unfinished = unfinished

    def steps(self) -> Iterator[None]:
        """Do the remaining work in steps of a few milliseconds."""
        while self._unfinished:
            if (digest := self._unfinished[0]).inputs:
                digest.sha.update(b"".join(text() for text in digest.inputs.popleft()))
                yield
            else:
                self._unfinished.popleft()

    def __getitem__(self, name: str) -> bytes:
        run_steps(self.steps())
        return self._by_name[name].sha.digest()

    def __iter__(self) -> Iterator[str]:
        return iter(self._by_name)

    def __len__(self) -> int:
        return len(self._by_name)


def hash_steps(
    state: Any, codec: ValueCodec, *, attributes: bool = True, defer: bool = False
) -> Generator[None, None, Mapping[str, bytes]]:
    """Return the hash of each attribute, after steps of a few milliseconds.

    The state must not change meanwhile. With ``attributes=False`` its keys are data, which must
    not appear in reports. With ``defer`` most of the work is left to ``DeferredHashes``,
    and the caller must finish or close the steps, because they suspend garbage collection.

    Raises:
        TypeError: the state cannot be stored.
    """
    ignored = caches_of(codec.classes.machine) | {UNSET, UNCHANGED}
    # The result of ``dump_state`` may be derived from the attributes.
    if not attributes and type(state) is dict and any(name in state for name in ignored):
        state = {name: value for name, value in state.items() if name not in ignored}
    parts = {WHOLE_STATE: state}
    if attributes and isinstance(state, dict) and codec.are_names(state):
        parts = {name: state[name] for name in sorted(state.keys() - ignored)}
        if len(parts) > _ATTRIBUTES_MAX:
            parts = {WHOLE_STATE: parts}
    options: dict[str, Any] = {"exact": codec.exact, "keeps_supported": codec.keeps_supported}
    hasher = _StateHasher(ValueCodec(codec.classes, canonical=True, **options), codec.owner)
    digests = {}
    # Reading the attributes of new records creates their dictionaries, which would cause full
    # collections while commands wait.
    with no_garbage_collection() if defer else contextlib.nullcontext():
        for name, value in parts.items():
            with in_state(f".{name}"):
                digests[name] = yield from hasher.digest(value)
    hashes = DeferredHashes(digests, hasher.finished)
    if not defer:
        yield from hashes.steps()
    return hashes if defer else dict(hashes)


def _now(data: bytes) -> _Text:
    return lambda: data


def _surrogate_pairs(texts: list[str]) -> str:
    """Return the places of two surrogates in a row, which JSON writes like one character."""
    joined = " ".join(texts)
    try:
        joined.isascii() or joined.encode("utf-32")  # much faster than the search
    except UnicodeEncodeError:
        return "".join(f" {found.start()}" for found in _SURROGATE_PAIR.finditer(joined))
    return ""


def _order_bytes(types: list[type], kinds: list[type]) -> bytes:
    numbers = {kind: chr(number) for number, kind in enumerate(kinds)}
    return "".join(map(numbers.__getitem__, types)).encode()


class _StateHasher:
    def __init__(self, codec: ValueCodec, owner: dict[int, Any]) -> None:
        self._codec = codec
        self._owner = owner
        self._large: dict[int, tuple[Any, _Digest | None]] = {}
        """Large values by ``id``, each with its digest, which is None while it is visited."""
        self.finished: deque[_Digest] = deque()
        """The digests whose objects are collected, each after those that it contains."""

    def digest(self, value: Any) -> Generator[None, None, _Digest]:
        """Return the digest of a value of any depth."""
        stack: list[tuple[Any, _Work]] = [(None, self._sequence(_Digest(), [value]))]
        answer: Any = None
        while stack:
            try:
                request = stack[-1][1].send(answer)
            except StopIteration as done:
                finished, answer = stack.pop()[0], done.value
                self._large[id(finished)] = finished, answer
                self.finished.append(answer)
                continue
            answer = None
            if request and id(request[0]) in self._large:
                if not (answer := self._large[id(request[0])][1]):
                    self._large.clear()
                    return (yield from self._graph_digest(value))
            elif request:
                self._large[id(request[0])] = request[0], None
                stack.append((request[0], self._large_value(request[0])))
            yield
        return self.finished[-1]

    def _graph_digest(self, value: Any) -> Generator[None, None, _Digest]:
        """Return the digest of a value with cycles. Each mutable object is visited once."""
        digest, codec = _Digest(_now(b"graph")), self._codec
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
            digest.inputs.append([*self._layer_texts(batch.layers), _now(repr(others).encode())])
            yield
        self.finished.append(digest)
        return digest

    def _large_value(self, value: Any) -> _Work:
        kind = self._codec.stored_type(type(value))
        digest = _Digest()
        digest.sha.update(self._name(kind).encode())
        if kind in SETS:
            items, total = iter(value), 0
            while texts := list(map(self._codec.order_key, islice(items, _SET_ITEMS))):
                total += sum(
                    int.from_bytes(hashlib.sha256(text.encode()).digest()) for text in texts
                )
                yield []
            digest.sha.update(b"%x" % total)
        elif kind in (str, bytes, bytearray):
            for start in range(0, len(value), _CHARACTERS):
                part = value[start : start + _CHARACTERS]
                digest.sha.update(part.encode(errors="surrogatepass") if kind is str else part)
                yield []
        else:
            group = Siblings(kind, [value], [])
            children = children_of(group, self._codec)
            return (yield from self._sequence(_Digest(self._group_text(group)), children))
        return digest

    def _sequence(self, digest: _Digest, values: Iterable[Any]) -> _Work:
        for items, batch in batches_of(values, self._codec, self._owner):
            if batch is None:
                digest.inputs.append([_now(b"#"), (yield items).sha.digest])
            else:
                digest.inputs.append(list(self._layer_texts(batch.layers)))
                yield []
        return digest

    def _layer_texts(self, layers: list[BatchLayer]) -> Iterator[_Text]:
        for _, types, groups in layers:
            yield _now(b"/%d:" % len(types))
            if len(groups) > 1:
                yield partial(_order_bytes, types, [group.kind for group in groups])
            yield from map(self._group_text, groups)

    def _group_text(self, group: Siblings) -> _Text:
        """Describe the objects of a group, without what the next layer contains."""
        kind, objects, names = group
        facts: list[Any] = objects
        if kind in CONTAINERS:
            facts = list(map(len, objects))
            if kind is deque:
                facts += (each.maxlen for each in objects)
            elif kind is defaultdict:
                facts += (factory_name(self._codec, each) for each in objects)
        elif has_children(kind, self._codec):
            facts = names
            if (form := self._codec.form_of(kind)) and form.family == "class":
                self._codec.classes.name_of(kind)  # raises the same error as a snapshot
        elif kind is Table:
            facts = [f"{self._codec.rows_of(each).digest:x}" for each in objects]
        elif kind is datetime:
            for zone in {type(each.tzinfo): each.tzinfo for each in objects}.values():
                self._codec.text(zone)  # raises the same error as a snapshot
        elif kind not in _DEFERRED:
            return _now(self._group_bytes(kind, objects))
        return partial(self._group_bytes, kind, facts)

    def _group_bytes(self, kind: type, facts: list[Any]) -> bytes:
        if kind is UUID:
            facts = [each.int for each in facts]
        elif kind is datetime:
            facts = [f"{each.isoformat()} {each.fold} {each.tzinfo}" for each in facts]
        text = self._codec.container_text(facts, None, "")
        if kind is str and "\\" in text:
            text += _surrogate_pairs(facts)
        return f"{self._name(kind)}{text}".encode()

    def _name(self, kind: type) -> str:
        if kind in registry.BY_TYPE:
            return registry.BY_TYPE[kind].name
        return "timezone" if is_fixed_zone(kind) else kind.__name__.partition("[")[0]
