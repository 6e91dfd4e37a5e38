"""Snapshots of a method machine's state, as JSON with tagged values (see ``values``).

A snapshot is written in two stages, each in steps of a few milliseconds:

1. The state is frozen: copied, a batch of items at a time. A batch that cannot be copied quickly
   and exactly is encoded right away. The state must not change before this has ended.
2. The batches are encoded as JSON while later commands are applied.

A mutable object that occurs in several places is written once with a number, and elsewhere as a
reference to that number. Most states have no such object, so the first stage assumes that. If it
does meet an object twice, it finds all shared objects, and starts over.

A *record* is an instance of a dataclass or a similar class. A batch's *weight* estimates the work
of encoding it. A *path* names a place in the state for error messages, and its length tracks the
depth of the JSON, so a level of nesting without a name adds "".
"""

from __future__ import annotations

import contextlib
import copy
import heapq
import time
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterator
from functools import partial
from itertools import chain, islice
from operator import itemgetter
from typing import Any, Final

import attrs

from consensus.codec.cycles import empty_text, is_filled
from consensus.codec.errors import (
    ENDLESS,
    ITEM,
    InvalidValue,
    at_step,
    in_state,
)
from consensus.codec.kinds.levels import TRAILERS, Level, level_of
from consensus.codec.pieces import no_garbage_collection
from consensus.codec.plain import SCALARS, dumps_json
from consensus.codec.references import References, tag_start
from consensus.codec.state.batches import WEIGHT_MAX, ValueBatch, batches_of
from consensus.codec.state.children import CONTAINERS
from consensus.codec.state.copying import frozen_copy, is_constant
from consensus.codec.state.reader import read_steps
from consensus.codec.state.sharing import SharedObjects
from consensus.codec.table.mapping import Table, mark_replicated
from consensus.codec.table.rows import Rows
from consensus.codec.tags import split
from consensus.codec.values import SETS, ValueCodec
from consensus.runtime import fast_paths
from consensus.runtime.logs import get_logger
from consensus.statemachine import StateSnapshot, snapshot_error

log = get_logger("consensus.methods")

BATCH_BYTES: Final = fast_paths.limit(32 * 1024, large=64)
"""Approximate size of the text that one step produces."""
OBJECT_BYTES: Final = 8
"""Approximate size of the text for each unit of a batch's weight."""
STEP_BYTES_MIN: Final = 512
"""The least work in a step of freezing, so that small parts such as brackets share a step."""
SORTED_ITEMS_MAX: Final = fast_paths.limit(1_000, off=fast_paths.NEVER, large=2)
CHUNK_CHARACTERS: Final = 128 * 1024
DEPTH_MAX: Final = 350
"""Deepest nesting of the text. The reader needs two frames of the stack for each level."""
DEFERRED_DEPTH: Final = 100
"""A record that is nested deeper is replaced by a reference, and written after the state."""
JOINED_ITEMS_MIN: Final = fast_paths.limit(256, off=fast_paths.NEVER, large=2)
"""A list or dictionary with at least this many records is written as one array per field."""
BATCH_WEIGHT_MAX: Final = fast_paths.limit(WEIGHT_MAX, large=60)
JOINED_WEIGHT_MAX: Final = 2 * BATCH_WEIGHT_MAX
"""Columns are faster to encode than other batches, so their batches can be larger."""
SLOW_FREEZE_S: Final = 0.1
TABLE_ROWS_MIN: Final = 10_000
"""If freezing takes ``SLOW_FREEZE_S``, a warning suggests a ``Table`` for dictionaries this
large."""

_Path = tuple[str, ...]


@attrs.frozen(slots=True)
class _Part:
    """A piece of the snapshot: finished ``text``, or ``items`` or ``rows`` to encode later."""

    text: str = ""
    items: Callable[[], Any] | None = None
    is_plain: bool = False
    """Whether the items consist of JSON's types."""
    path: _Path = ()
    """Where in the state the items are, for error messages."""
    visited: int = 0
    """Approximate bytes of the state that were read for a part without text."""
    rows: Rows | None = None
    """The content of a table, which needs no copy."""


_RESTART: Final = _Part()
"""Tells the consumer to discard all earlier parts, because freezing starts over."""


class _FoundShared(Exception):
    """Ends the first attempt at freezing, because the state refers to one mutable object twice."""


@contextlib.contextmanager
def _errors_at(path: _Path) -> Iterator[None]:
    """Add ``path``, the place in the state, to the message of an error in the block."""
    try:
        yield
    except TypeError, RecursionError:
        with in_state(), contextlib.ExitStack() as steps:
            for step in path:
                steps.enter_context(at_step(step))
            raise


def _is_hashed_by_identity(kind: Any) -> bool:
    return kind.__hash__ is None or kind.__hash__ is object.__hash__


class _Encoder:
    """Freezes one state and encodes its parts."""

    def __init__(self, codec: ValueCodec) -> None:
        self._codec = codec
        self._references = References(partial(empty_text, codec), codec.owner)
        self._visited: SharedObjects | None = None
        """The objects that the first attempt has seen, to detect sharing. None in the second
        attempt."""
        self._types: set[type] = set()
        self._is_compact = self._may_defer = False
        self._converted = 0
        """How many enclosing objects a reader constructs from their complete content. A record
        inside such an object cannot be deferred."""
        self.level = Level.PLAIN
        """The lowest format level that a reader needs for the parts encoded so far."""
        self.may_be_unreadable = False
        """Whether loading runs user code that could fail, so the snapshot must be read back as a
        test."""

    def encode(self, part: _Part) -> Iterator[str]:
        """Yield the JSON text of a part, in pieces that take one step."""
        if part.rows is None:
            with no_garbage_collection():
                text = self._text(part)
            yield text
            return
        for number, group in enumerate(part.rows.groups()):
            yield f"{',' if number else ''}{tag_start('rows')}[{group}]}}"

    def _text(self, part: _Part) -> str:
        text = part.text
        if part.items:
            items = part.items()
            if part.is_plain:
                with contextlib.suppress(ValueError):  # an integer with too many digits
                    return dumps_json(items)[1:-1]
            text = self._items_text(items, part.path, None)
        if self.level < Level.NEWEST:
            self.level = max(self.level, level_of(text))
        return text

    def freeze(self, state: Any, attributes: bool, share: bool) -> Iterator[_Part]:
        """Freeze a state part by part. The texts of all parts together are its JSON."""
        codec, step = self._codec, ".{}" if attributes else ITEM
        self._is_compact = share and codec.exact
        self._may_defer = share or codec.exact  # not for a class's own ``restore``
        try:
            self._visited = SharedObjects(codec) if share else None
            with contextlib.suppress(_FoundShared):
                yield from self._freeze_state(state, step)
            if self._visited and self._visited.found:
                self._visited, self._converted, shared = None, 0, SharedObjects(codec)
                self._references = References(partial(empty_text, codec), codec.owner)
                yield _RESTART
                yield from (_Part(visited=count) for count in shared.search(state))
                self._references.shared = shared.found
                yield from self._freeze_state(state, step)
            self.may_be_unreadable = share and (
                any(map(codec.runs_own_code, self._types))
                # Inside itself it is incomplete, and may not be able to compute its hash.
                or not all(
                    map(_is_hashed_by_identity, set(map(type, self._references.shared.values())))
                )
            )
        except RecursionError:
            raise TypeError(f"in the state, {ENDLESS}") from None
        finally:
            self._visited, self._references = None, References(partial(empty_text, codec), {})

    def _freeze_state(self, state: Any, step: str) -> Iterator[_Part]:
        """Freeze the state, and then each deferred record on a line of its own."""
        yield from self._freeze(state, (), step)
        while self._references.deferred:
            yield _Part("\n")
            yield from self._freeze_object(self._references.deferred.popleft(), (), ITEM)

    def _batches(
        self, values: Collection[Any], weight_max: int = BATCH_WEIGHT_MAX
    ) -> Iterator[tuple[list[Any], ValueBatch | None]]:
        """Divide values into batches, and note the objects and types in each batch."""
        for items, batch in batches_of(values, self._codec, self._references.numbers, weight_max):
            if batch is not None:
                self._types.update(map(self._codec.stored_type, batch.types))
                if self._visited:
                    self._visited.visit_batch(batch)
                    if self._visited.found:
                        raise _FoundShared
            yield items, batch

    def _freeze(self, value: Any, path: _Path, step: str = ITEM) -> Iterator[_Part]:
        """Freeze a value, or only a reference to it if it is written elsewhere."""
        references = self._references
        with _errors_at(path):
            is_deep = len(path) > DEFERRED_DEPTH and id(value) not in references.numbers
            if is_deep and self._can_defer(type(value)):
                references.defer(value)
            elif len(path) > DEPTH_MAX:
                raise TypeError(ENDLESS)
            reference = references.reference(value)
        return iter([_Part(reference)]) if reference else self._freeze_object(value, path, step)

    def _can_defer(self, kind: type) -> bool:
        """Return whether a reader can use an empty instance of this class, and fill it in later."""
        codec = self._codec
        is_record = codec.is_record(kind) and is_filled(codec, kind)
        is_possible = is_record and _is_hashed_by_identity(kind) and not self._converted
        return is_possible and self._may_defer

    def _freeze_object(self, value: Any, path: _Path, step: str) -> Iterator[_Part]:
        """Freeze a value that is not part of a batch, in the format for its type."""
        codec, references = self._codec, self._references
        kind, is_shared = codec.stored_type(type(value)), id(value) in references.shared
        self._types.add(kind)
        if self._visited and not self._visited.visit(value) and self._visited.found:
            raise _FoundShared
        has_columns = step == ITEM and kind in (list, dict) and self._has_columns(value)
        if is_shared:
            yield _Part(references.begin(value))
            path = (*path, "")
        if kind in SCALARS:
            yield _Part(self._items_text([value], (*path, ""), None))
        elif kind is Table:
            with _errors_at(path):
                rows = codec.rows_of(value)
            mark_replicated(value)
            yield _Part(f"{tag_start('table')}[")
            yield _Part(rows=rows, visited=BATCH_BYTES + 1 if rows.size else 0)
            yield _Part("]}")
        elif kind is list and has_columns:
            yield from self._freeze_joined(value, path)
        elif kind is list or (
            kind is dict and not has_columns and (yield from self._has_names(value))
        ):
            yield from self._freeze_container(value, path, step)
        elif type(value) is dict:  # its content, without the copies that ``split`` makes
            for start, view in (f"{tag_start('dict')}[", value.keys()), (",", value.values()):
                yield _Part(start)
                freeze = self._freeze_joined if self._has_columns(view) else self._freeze_container
                yield from freeze(view, (*path, "", ""))
            yield _Part("]}")
        else:
            with _errors_at(path):
                tag, content = split(codec, value)
            yield _Part(tag_start(tag))
            if kind in SETS:
                content = yield from self._sorted(content, path)
            is_converted = kind not in CONTAINERS and not is_filled(codec, kind)
            self._converted += is_converted
            yield from self._freeze(content, (*path, ""), codec.step_into(kind))
            self._converted -= is_converted
            yield _Part("}")
        if is_shared:
            yield _Part(references.end(value))

    def _has_columns(self, value: Any) -> bool:
        """Return whether to try columns for a container: it is large, and begins with a record."""
        if not self._is_compact or len(value) < JOINED_ITEMS_MIN:
            return False
        first = next(iter(value.values() if isinstance(value, dict) else value))
        return self._codec.is_record(type(first))

    def _freeze_joined(self, values: Collection[Any], path: _Path) -> Iterator[_Part]:
        """Freeze a list in parts, each as columns if its items are records of one class."""
        comma, path = "", (*path, "", "", ITEM)
        yield _Part(f"{tag_start('joined')}[")
        for items, batch in self._batches(values, JOINED_WEIGHT_MAX):
            yield _Part(comma)
            if batch is None or not (yield from self._freeze_columns(items[0], batch, path)):
                yield _Part("[")
                if batch is None:
                    yield from self._freeze(items[0], path)
                else:
                    yield self._freeze_items(items, batch, path)
                yield _Part("]")
            comma = ","
        yield _Part("]}")

    def _freeze_columns(
        self, first: Any, batch: ValueBatch, path: _Path
    ) -> Generator[_Part, None, bool]:
        """Freeze a batch of records as one array per field; return whether that worked."""
        if self._has_references(batch) or not self._codec.is_record(type(first)):
            return False
        with _errors_at(path):
            tag, content = split(self._codec, first)
        if not (columns := batch.columns(content)):
            return False
        start, inside = f"{tag_start(f'columns {tag}')}{{", batch.inside()
        for name, (column, types) in columns.items():
            yield _Part(f"{start}{dumps_json(name)}:[")
            own = ValueBatch(types=types) if all(map(is_constant, types)) else inside
            yield self._freeze_items(column, own, (*path, f".{name}", ""))
            start = "],"
        yield _Part("]}}", visited=batch.weight * OBJECT_BYTES)
        return True

    def _has_names(self, value: dict[Any, Any]) -> Generator[_Part, None, bool]:
        """Return whether all keys are strings, so that the dictionary can be a JSON object."""
        keys = iter(value)
        while batch := list(islice(keys, 20_000)):
            if not self._codec.are_names(batch):
                return False
            yield _Part(visited=len(batch))
        return True

    def _freeze_container(self, value: Any, path: _Path, step: str = ITEM) -> Iterator[_Part]:
        """Freeze a JSON array or object: small items in batches, and large ones recursively."""
        is_object = isinstance(value, dict)
        keys, comma = iter(value), ""
        yield _Part("{" if is_object else "[")
        values = value.values() if is_object else value
        for items, batch in self._batches(values):
            if batch is None:
                key = next(keys) if is_object else ""
                yield _Part(f"{comma}{dumps_json(key)}:" if is_object else comma)
                yield from self._freeze(items[0], (*path, step.format(key)))
            else:
                yield _Part(comma)
                part = (
                    dict(zip(islice(keys, len(items)), items, strict=True)) if is_object else items
                )
                yield self._freeze_items(part, batch, (*path, step))
            comma = ","
        yield _Part("}" if is_object else "]")

    def _sorted(self, items: list[Any], path: _Path) -> Generator[_Part, None, list[Any]]:
        """Return the items of a set sorted by their JSON, using a merge sort in steps."""
        runs = []
        for start in range(0, len(items), SORTED_ITEMS_MAX):
            run = items[start : start + SORTED_ITEMS_MAX]
            with _errors_at((*path, ITEM)):
                texts = list(map(self._codec.order_key, run))
            order = sorted(range(len(run)), key=texts.__getitem__)
            runs.append(zip([texts[at] for at in order], [run[at] for at in order], strict=True))
            yield _Part(visited=sum(map(len, texts)))
        merged = map(itemgetter(1), heapq.merge(*runs, key=itemgetter(0)))
        items = []
        while run := list(islice(merged, SORTED_ITEMS_MAX)):
            items += run
            yield _Part(visited=len(run))
        return items

    def _has_references(self, batch: ValueBatch) -> bool:
        return batch.has_skipped or batch.contains_any(self._references.shared)

    def _freeze_items(self, items: Any, batch: ValueBatch, path: _Path) -> _Part:
        """Copy a batch of items to encode later, or encode it now if it cannot be copied."""
        if self._has_references(batch):
            return _Part(self._items_text(items, path, self._references))
        if (frozen := frozen_copy(items, batch.types, self._codec)) is None:
            return _Part(self._items_text(items, path, None))
        is_plain, size = batch.is_plain(self._codec), batch.weight * OBJECT_BYTES
        return _Part(items=frozen, is_plain=is_plain, path=path, visited=size)

    def _items_text(self, items: Any, path: _Path, references: References | None) -> str:
        with _errors_at(path[:-1]):
            return self._codec.container_text(items, references, path[-1])[1:-1]


class JsonSnapshot(StateSnapshot):
    """The state of one machine as JSON.

    Args:
        machine: the machine's name, for error messages.
        state: the state. It must not change before ``is_frozen``.
        codec: encodes the values.
        attributes: the state's keys are names of attributes, which errors may mention.
        share: False writes an object that is in several places as copies.
    """

    def __init__(
        self,
        machine: str,
        state: Any,
        codec: ValueCodec | None = None,
        *,
        attributes: bool = True,
        share: bool = True,
    ) -> None:
        self._codec = copy.copy(codec) if codec else ValueCodec(exact=False)
        self._codec.keeps_order = share
        self._encoder = _Encoder(self._codec)
        self._machine = machine
        self._may_restart = share
        self._unfrozen: Iterator[_Part] | None = self._encoder.freeze(state, attributes, share)
        self._parts: list[_Part] = []
        self._error: Exception | None = None
        self._work_bytes = 0
        self._collection_pause = contextlib.ExitStack()
        self._freeze_s = 0.0
        named = state.items() if attributes and isinstance(state, dict) else ()
        self._dictionaries = [
            name for name, each in named if isinstance(each, dict) and len(each) >= TABLE_ROWS_MIN
        ]

    @property
    def is_frozen(self) -> bool:
        """Whether the state may change."""
        return self._unfrozen is None

    def freeze_if_small(self) -> bool:
        """Freeze as much of the state as fits into one step; return whether that was all."""
        if not fast_paths.ENABLED:
            self.freeze()
        while self._work_bytes <= BATCH_BYTES and self._freeze_next():
            pass
        return self.is_frozen

    def freeze_steps(self) -> Iterator[None]:
        """Freeze the rest of the state, one batch in each step.

        Garbage collection, for which commands would wait too, is suspended between the steps.
        """
        with self._collection_pause:
            self._collection_pause.enter_context(no_garbage_collection())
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
        chunks = self._encoded_chunks()
        first = next(chunks, b"")
        if not self._encoder.may_be_unreadable:
            yield first
            yield from chunks
            return
        read: deque[bytes] = deque()

        def passed_on() -> Iterator[bytes]:
            for chunk in chain([first], chunks):
                read.append(chunk)
                yield chunk

        try:
            for _ in read_steps(passed_on(), self._codec):
                while read:
                    yield read.popleft()
        except InvalidValue as error:
            raise TypeError(f"the state could not be read back: {error}") from None
        yield from read

    def _encoded_chunks(self) -> Iterator[bytes]:
        if self._may_restart:
            self.freeze()
        text, number = "", 0
        while self._has_part(number):
            for piece in self._encoder.encode(self._parts[number]):
                if len(text := text + piece) >= BATCH_BYTES:
                    for start in range(0, len(text), CHUNK_CHARACTERS):
                        yield text[start : start + CHUNK_CHARACTERS].encode()
                    text = ""
            number += 1
        if self._error is not None:
            raise self._error
        text += TRAILERS[self._encoder.level]
        if text:
            yield text.encode()

    def _has_part(self, number: int) -> bool:
        if number == len(self._parts):
            self._freeze_next()
        return number < len(self._parts)

    def release(self) -> None:
        """Free the copy of the state."""
        self._unfrozen = None
        self._parts = []
        self._collection_pause.close()

    def _suggest_tables(self) -> None:
        for name in set(self._dictionaries) - self._codec.classes.large_attributes:
            self._codec.classes.large_attributes.add(name)
            log.warning(
                f"commands have waited for a snapshot of {self._machine}.{name}, a large "
                "dictionary. Make it a consensus.Table, for which they do not wait",
                seconds=round(self._freeze_s, 2),
            )

    def _freeze_next(self) -> bool:
        """Freeze the next parts; return whether there were any."""
        if self._unfrozen is None:
            return False
        began_s = time.thread_time() if self._dictionaries else 0.0
        step_bytes, part = 0, None
        try:
            with no_garbage_collection():
                while step_bytes < STEP_BYTES_MIN and (part := next(self._unfrozen, None)):
                    step_bytes += len(part.text) + part.visited
                    if part is _RESTART:
                        self._parts, self._work_bytes = [], 0
                    self._parts.append(part)
        except Exception as error:  # raised by ``chunks``
            self._error, part = error, None
        self._work_bytes += step_bytes
        if self._dictionaries:
            self._freeze_s += time.thread_time() - began_s
        if part is None:
            self._unfrozen = None
            self._collection_pause.close()
            if self._freeze_s >= SLOW_FREEZE_S:
                self._suggest_tables()
        return part is not None
