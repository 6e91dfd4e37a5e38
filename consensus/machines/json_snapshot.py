"""Snapshots of a method machine's state, as JSON with tagged values (see ``values``).

A snapshot is written in two stages, each in steps of a few milliseconds:

1. The state is frozen: copied with ``pickle``, a batch of items at a time. It must not change
   before that has ended.
2. The batches are encoded as JSON while later commands are applied.
"""

from __future__ import annotations

import heapq
import pickle
import traceback
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Any, Final

import attrs

from consensus.errors import SnapshotFailed
from consensus.machines.json_reader import TAGGED_TRAILER, no_garbage_collection
from consensus.machines.values import SCALARS, SETS, ValueCodec, dumps_json
from consensus.statemachine import StateSnapshot

BATCH_BYTES: Final = 32 * 1024
"""Approximate size of a batch: freezing it takes less than a millisecond, encoding it a few."""
BATCH_ITEMS_MAX: Final = 1_000
PART_BYTES_MAX: Final = 8 * BATCH_BYTES
"""A batch that turns out to be larger is frozen item by item."""
SPARSE_ITEMS_MAX: Final = 64
SPARSE_DEPTH_MAX: Final = 3
"""Containers with few items near the root may hold large ones: they are frozen item by item."""
CHUNK_CHARACTERS: Final = 128 * 1024
_CONTAINERS: Final = (dict, list, tuple, deque, *SETS)


@attrs.frozen(slots=True)
class _Part:
    """A part of the JSON text: either ``text``, or pickled items of a container."""

    text: str = ""
    items: bytes = b""
    place: str = ""
    """Where in the state the items are, for error messages."""
    visited: int = 0
    """Approximate bytes of the state that were read for a part without text."""

    @property
    def size(self) -> int:
        return len(self.text) + len(self.items)


class _Encoder:
    """Freezes one state and encodes its parts."""

    def __init__(self, codec: ValueCodec, attributes: bool) -> None:
        self._attributes = attributes
        self._codec = codec
        self.tagged = False
        """Whether the parts so far are more than plain JSON."""

    def encode(self, part: _Part) -> str:
        """Return the JSON text of a part."""
        if not part.items:
            return part.text
        with no_garbage_collection():
            return self._items_text(pickle.loads(part.items), part.place)

    def freeze(self, value: Any, place: str = "", depth: int = 0) -> Iterator[_Part]:
        """Freeze a value part by part. The texts of all parts together are its JSON."""
        kind = self._codec.json_type(value)
        if kind in SCALARS:
            yield self._freeze_items([value], place)
        elif kind is list or (kind is dict and (yield from self._has_names(value))):
            yield from self._freeze_container(value, place, depth)
        else:
            self.tagged = True
            with _errors_at(place):
                start, content = self._codec.split(value)
            yield _Part(start)
            if kind in SETS:
                yield from self._freeze_set(content, place)
            else:
                yield from self.freeze(content, place, max(depth, 1))
            yield _Part("}")

    def _has_names(self, value: dict[Any, Any]) -> Generator[_Part, None, bool]:
        keys = iter(value)
        while batch := list(islice(keys, 20 * BATCH_ITEMS_MAX)):
            if not self._codec.are_names(batch):
                return False
            yield _Part(visited=len(batch))
        return True

    def _freeze_container(self, value: Any, place: str, depth: int) -> Iterator[_Part]:
        is_object = isinstance(value, dict)
        sparse = len(value) <= SPARSE_ITEMS_MAX and depth < SPARSE_DEPTH_MAX
        items = iter(value.items() if is_object else value)
        count, comma = 1, ""
        yield _Part("{" if is_object else "[")
        while batch := list(islice(items, count)):
            values = [item for _, item in batch] if is_object else batch
            if not sparse and not _has_large_container(values):
                part = self._freeze_items(dict(batch) if is_object else batch, place)
                if part.size <= PART_BYTES_MAX:
                    batch = values = []  # many remaining tuples would trigger a garbage collection
                    yield _Part(comma)
                    yield part
                    comma = ","
                    fitting = count * BATCH_BYTES // max(1, part.size)
                    count = max(1, min(2 * count, fitting, BATCH_ITEMS_MAX))
                    continue
            keys = [key for key, _ in batch] if is_object else [None] * len(batch)
            for key, item in zip(keys, values, strict=True):
                item_place = f" at {key!r}" if self._attributes and not depth else place
                yield _Part(f"{comma}{dumps_json(key)}:" if is_object else comma)
                yield from self.freeze(item, item_place, depth + 1)
                comma = ","
        yield _Part("}" if is_object else "]")

    def _freeze_set(self, items: list[Any], place: str) -> Iterator[_Part]:
        """Freeze the items of a set in the order of their texts, with a merge sort in steps."""
        runs = []
        for start in range(0, len(items), BATCH_ITEMS_MAX):
            batch = items[start : start + BATCH_ITEMS_MAX]
            with _errors_at(place):
                runs.append(sorted(map(self._codec.tagged_text, batch)))
            yield _Part(visited=sum(map(len, runs[-1])))
        texts, comma = heapq.merge(*runs), ""
        yield _Part("[")
        while batch := list(islice(texts, BATCH_ITEMS_MAX)):
            yield _Part(comma + ",".join(batch))
            comma = ","
        yield _Part("]")

    def _freeze_items(self, items: Any, place: str) -> _Part:
        """Freeze the items of a dictionary or list."""
        try:
            return _Part(items=pickle.dumps(items, pickle.HIGHEST_PROTOCOL), place=place)
        except Exception:  # such as an instance of a local class
            return _Part(self._items_text(items, place))

    def _items_text(self, items: Any, place: str) -> str:
        text = self._codec.plain_text(items)
        if text is None:
            self.tagged = True
            with _errors_at(place):
                text = self._codec.tagged_text(items)
        return text[1:-1]


@contextmanager
def _errors_at(place: str) -> Iterator[None]:
    try:
        yield
    except TypeError as error:
        raise TypeError(f"in the state{place}, {error}") from None


def _has_large_container(values: list[Any]) -> bool:
    try:
        if max(map(len, values)) <= BATCH_ITEMS_MAX:
            return False
    except TypeError:  # some have no length
        pass
    return any(isinstance(item, _CONTAINERS) and len(item) > BATCH_ITEMS_MAX for item in values)


def snapshot_error(machine: str, error: Exception) -> SnapshotFailed:
    """Return the error of a failed snapshot. It is logged, so it must not quote the state."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    detail = error if isinstance(error, TypeError | OSError) else f"{frame.filename}:{frame.lineno}"
    return SnapshotFailed(f"{machine}.snapshot: {type(error).__name__}: {detail}")


class JsonSnapshot(StateSnapshot):
    """The state of one machine as JSON.

    Args:
        machine: the machine's name, for error messages.
        state: the state. It must not change before ``is_frozen``.
        codec: encodes the values.
        attributes: the state's keys are names of attributes, which errors may mention.
    """

    def __init__(
        self, machine: str, state: Any, codec: ValueCodec | None = None, *, attributes: bool = True
    ) -> None:
        self._encoder = _Encoder(codec or ValueCodec(exact=False), attributes)
        self._machine = machine
        self._unfrozen: Iterator[_Part] | None = self._encoder.freeze(state)
        self._parts: list[_Part] = []
        self._error: Exception | None = None
        self._work_bytes = 0

    @property
    def is_frozen(self) -> bool:
        """Whether the state may change."""
        return self._unfrozen is None

    @property
    def is_small(self) -> bool:
        """Whether the work so far fits into one step."""
        return self._work_bytes <= BATCH_BYTES

    def freeze_steps(self) -> Iterator[None]:
        """Freeze the rest of the state, one batch in each step."""
        while self._freeze_next():
            yield

    def freeze(self) -> None:
        """Freeze the rest of the state now."""
        while self._freeze_next():
            pass

    def chunks(self) -> Iterator[bytes]:
        """Yield the JSON text in chunks.

        Raises:
            SnapshotFailed: the state has an unsupported type.
        """
        try:
            yield from self.checked_chunks()
        except Exception as error:
            raise snapshot_error(self._machine, error) from error

    def checked_chunks(self) -> Iterator[bytes]:
        """Yield the same as ``chunks``, but raise the original error."""
        text, number = "", 0
        while number < len(self._parts) or self._freeze_next():
            if number < len(self._parts):
                text += self._encoder.encode(self._parts[number])
                number += 1
            if len(text) >= BATCH_BYTES:
                for start in range(0, len(text), CHUNK_CHARACTERS):
                    yield text[start : start + CHUNK_CHARACTERS].encode()
                text = ""
        if self._error is not None:
            raise self._error
        if self._encoder.tagged:
            text += TAGGED_TRAILER
        if text:
            yield text.encode()

    def release(self) -> None:
        """Free the copy of the state."""
        self._unfrozen = None
        self._parts = []

    def _freeze_next(self) -> bool:
        """Freeze the next part; return whether there was one."""
        if self._unfrozen is None:
            return False
        try:
            with no_garbage_collection():
                part = next(self._unfrozen, None)
        except Exception as error:  # raised by ``chunks``
            self._error, part = error, None
        if part is None:
            self._unfrozen = None
            return False
        self._parts.append(part)
        self._work_bytes += part.size + part.visited
        return True
