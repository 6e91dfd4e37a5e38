"""Records of applied calls, with which a repeated call returns its original result.

A call is applied only if it has no record yet. The records depend on the log alone, so they are
equal on all members. Results are kept apart from the records, because their sizes may differ
between members. A member that has dropped a result still has the call's record.

The records of idempotency keys are limited by their number. A key that loses its record early
keeps a digest (``KeyDigests``), which prevents a second application but has no result.
"""

from __future__ import annotations

import json
import struct
import zlib
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import islice, repeat
from operator import itemgetter
from typing import Any, Final

import attrs

from consensus.codec import SCALARS, ValueCodec, dumps_scalar
from consensus.codec.plain import acyclic_dumper, loads_json
from consensus.errors import ConsensusError, IdempotencyKeyReused, InvalidCommand, QueueFull
from consensus.machines.outcomes.results import (
    ErrorResult,
    dump_result,
    refusal_result,
    unknown_result,
)
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import decode_call
from consensus.runtime.behaviours import (
    IDLE_CALLERS_FINISH,
    KEYS_LAST_TEN_MINUTES,
    REUSED_KEYS_RAISE,
)
from consensus.services.deduplication import headers
from consensus.services.deduplication.digests import KEY_LIFETIME_MS, KeyDigests
from consensus.services.names import former_name
from consensus.services.snapshots import LINE_ITEMS, LinesSnapshot, read_lines
from consensus.statemachine import GroupTime, StateSnapshot, Steps

# These five are part of the log's meaning: all members of all releases must have the same.
CALLERS_MAX: Final = 10_000
NUMBERED_MAX: Final = 1_000_000
KEYS_MAX: Final = 100_000
CLOCK_DIFFERENCE_MS: Final = 60_000
IDLE_CALLER_MS: Final = 3_600_000

RESULT_BYTES_MAX: Final = 64 * 1024 * 1024
KEY_OF_ANOTHER_CALL: Final = "the idempotency key was used for another call"
"""The refusal before ``REUSED_KEYS_RAISE``."""

_KEY_REUSED: Final = (
    "the idempotency key belongs to an earlier call with another method or other arguments. That "
    "call was applied, and this one was not. Retry with the same arguments, or use a new key for a "
    "new call"
)
_TOO_MANY_KEYS: Final = (
    "the group has reached its limit of idempotency keys in ten minutes, and cannot forget any "
    "yet. The call was not applied. Retry later, and send fewer calls with keys"
)

_KEY_RECORD: Final = struct.Struct("<qqI")
"""Index, time and checksum of a keyed call. Packed, they take less than half the memory."""
_NEVER: Final = -(2**62)
_FIRST_ATTEMPT: Final = 2**62
_quote: Final = json.encoder.encode_basestring_ascii
_dumps_sorted: Final = acyclic_dumper(json.JSONEncoder(sort_keys=True))
_SORTED_PAIRS: Final = json.JSONDecoder(object_pairs_hook=partial(sorted, key=itemgetter(0)))


@attrs.define
class _CallerRecord:
    evicted_ms: int
    """A call that was first sent before this time may have had a record that was evicted."""
    used_ms: int = 0
    finished: int = 0
    indexes: dict[int, int] = attrs.Factory(dict)
    """The index at which each sequence number was applied."""


class CallRecords:
    """The calls with a header that were applied, and their results by index.

    ``router`` knows the former names of machines.
    """

    def __init__(self, router: Router | None = None) -> None:
        self._router = router or Router()
        self._callers: OrderedDict[bytes, _CallerRecord] = OrderedDict()
        self._unchecked: OrderedDict[bytes, _CallerRecord] = OrderedDict()
        """The callers that ``_finish_idle_callers`` has not passed since their last call, in the
        same order. It has all callers with several records, so snapshots do not need it."""
        self.time = GroupTime()
        """Tells the active release. ``CallService`` replaces it with the time of its group."""
        self._last_caller = b""
        self._numbered = 0
        self._keys: dict[bytes, bytes] = {}
        """A ``_KEY_RECORD`` by the hash of each key."""
        self._key_order: deque[bytes] = deque()
        """The oldest key first. An ``OrderedDict`` would take 10 MiB more."""
        self._type_checksums: dict[bytes, int] = {}
        """The checksum of the types in each keyed call that has tagged values. Like results, these
        never decide whether a call is applied, so snapshots of release 0.2.0 may lack them."""
        self._digests = KeyDigests()
        self._evicted_caller_ms = self._evicted_key_ms = _NEVER
        self._results: dict[int, str] = {}
        self._result_bytes = 0

    def __bool__(self) -> bool:
        return bool(self._callers or self._keys)

    def admit_numbered(
        self, header: bytes, index: int, clock_ms: int, sent_ms: int = _FIRST_ATTEMPT
    ) -> int | ErrorResult:
        """Return the index at which a numbered call is or was applied, or why it is not applied."""
        _, name, sequence, finished = headers.NUMBERED.unpack_from(header)
        caller = self._callers.get(name)
        if caller is None:
            if IDLE_CALLERS_FINISH.applies_in(self.time.release):
                self._finish_idle_callers(clock_ms - IDLE_CALLER_MS)
            caller = _CallerRecord(self._evicted_caller_ms)
            self._callers[name] = self._unchecked[name] = caller
            if len(self._callers) > CALLERS_MAX:
                self._evict_caller()
        elif name != self._last_caller:
            self._callers.move_to_end(name)
            self._unchecked[name] = caller
            self._unchecked.move_to_end(name)
        self._last_caller, caller.used_ms = name, clock_ms
        if finished > caller.finished:
            self._finish(caller, finished)
        if sequence in caller.indexes:
            return caller.indexes[sequence]
        if sequence < caller.finished or sent_ms <= caller.evicted_ms + CLOCK_DIFFERENCE_MS:
            return _forgotten()
        caller.indexes[sequence] = index
        self._results[index] = ""
        self._numbered += 1
        while self._numbered > NUMBERED_MAX:
            self._evict_caller()
        return index

    def admit(
        self, header: bytes, index: int, clock_ms: int, machine: str, command: bytes
    ) -> int | ErrorResult | ConsensusError:
        """Return the index at which a call is or was applied, or why it is not applied.

        The reason is either the call's result, or an error that its member raises instead.
        """
        sent_ms = _FIRST_ATTEMPT
        if header.startswith(headers.REPEATED_KIND):
            sent_ms = headers.REPEATED.unpack_from(header)[1]
            header = header[headers.REPEATED.size :]
        if header.startswith(headers.NUMBERED_KIND):
            return self.admit_numbered(header, index, clock_ms, sent_ms)
        key = headers.KEYED.unpack(header)[1]
        checksum, types = _checksums(machine, command)
        if key in self._keys:
            first_index, _, first_checksum = _KEY_RECORD.unpack(self._keys[key])
            if first_checksum != checksum:  # the machine may have got a name since
                checksum, _ = _checksums(former_name(self._router, machine), command)
            if first_checksum != checksum or self._type_checksums.get(key, types) != types:
                if REUSED_KEYS_RAISE.applies_in(self.time.release):
                    return IdempotencyKeyReused(_KEY_REUSED)
                return refusal_result(KEY_OF_ANOTHER_CALL)
            return int(first_index)
        if (expired_ms := self._digests.expire(clock_ms)) is not None:
            self._evicted_key_ms = max(self._evicted_key_ms, expired_ms)
        if key in self._digests:
            return unknown_result(
                "a call with this idempotency key was applied before, but its result was not kept"
            )
        if sent_ms <= self._evicted_key_ms + CLOCK_DIFFERENCE_MS:
            return _forgotten()
        if self._digests.is_full:
            return QueueFull(_TOO_MANY_KEYS)
        self._add_key(key, index, clock_ms, checksum)
        if types:
            self._type_checksums[key] = types
        self._results[index] = ""
        if len(self._keys) > KEYS_MAX:
            self._evict_key(clock_ms)
        return index

    def _add_key(self, key: bytes, index: int, clock_ms: int, checksum: int) -> None:
        self._keys[key] = _KEY_RECORD.pack(index, clock_ms, checksum)
        self._key_order.append(key)

    def _evict_key(self, now_ms: int) -> None:
        key = self._key_order.popleft()
        index, used_ms, _ = _KEY_RECORD.unpack(self._keys.pop(key))
        self._type_checksums.pop(key, None)
        self._drop_results([index])
        is_young = now_ms <= used_ms + KEY_LIFETIME_MS
        if is_young and KEYS_LAST_TEN_MINUTES.applies_in(self.time.release):
            self._digests.add(key, used_ms)
        else:
            self._evicted_key_ms = used_ms

    def keep_results(self, indexes: list[int], results: list[Any], codec: ValueCodec) -> None:
        """Keep the results of the commands that have a record; drop old ones beyond the limit."""
        kept = self._results
        for index, result in zip(indexes, results, strict=True):
            if index in kept:
                kept[index] = text = dump_result(result, codec) or ""
                self._result_bytes += len(text)
        if self._result_bytes > RESULT_BYTES_MAX:
            for oldest in list(kept):
                self._drop_results([oldest])
                if self._result_bytes <= RESULT_BYTES_MAX * 0.9:
                    break

    def result(self, index: int) -> str | None:
        """Return the encoded result of the command at ``index``, if it is kept."""
        return self._results.get(index) or None

    def index_of_key(self, header: bytes) -> int | None:
        """Return the index at which the call with a keyed header was applied, in any thread.

        The result is 1 if only the key's digest is left.
        """
        key = headers.KEYED.unpack(header)[1]
        if record := self._keys.get(key):
            return int(_KEY_RECORD.unpack(record)[0])
        return 1 if key in self._digests else None

    def keyed_results(self) -> Iterator[str]:
        """Yield the encoded results that are kept for calls with an idempotency key."""
        records = map(_KEY_RECORD.unpack, self._keys.values())
        return filter(None, (self._results.get(index) for index, _, _ in records))

    def _finish(self, caller: _CallerRecord, finished: int) -> None:
        indexes = caller.indexes
        numbers: Sequence[int] = range(caller.finished, finished)
        if finished - caller.finished > len(indexes):  # most of these numbers have no record
            numbers = [number for number in indexes if number < finished]
        ended = [indexes.pop(number) for number in numbers if number in indexes]
        caller.finished = finished
        self._numbered -= len(ended)
        self._drop_results(ended)

    def _finish_idle_callers(self, before_ms: int) -> None:
        """End the last concurrent calls of the callers that have sent nothing since a time.

        A caller confirms its calls only with its next command, so one that has exited never does.
        The caller itself is not evicted. A first attempt has no time, so only ``finished`` keeps it
        from being applied again if it arrives after its own retry.
        """
        while self._unchecked:
            caller = next(iter(self._unchecked.values()))
            if len(caller.indexes) > 1:
                if caller.used_ms >= before_ms:
                    return
                self._finish(caller, max(caller.indexes) + 1)
            caller.indexes = dict(caller.indexes.items())  # an emptied dictionary keeps its memory
            self._unchecked.popitem(last=False)

    def _evict_caller(self) -> None:
        name, caller = self._callers.popitem(last=False)
        self._unchecked.pop(name, None)
        self._evicted_caller_ms = caller.used_ms
        self._numbered -= len(caller.indexes)
        self._drop_results(caller.indexes.values())

    def _drop_results(self, indexes: Iterable[int]) -> None:
        self._result_bytes -= sum(map(len, map(self._results.pop, indexes, repeat(""))))

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy for ``load_steps``."""
        evicted = ["evicted", [self._evicted_caller_ms, self._evicted_key_ms]]
        callers = [
            (name.hex(), each.evicted_ms, each.used_ms, each.finished, each.indexes.copy())
            for name, each in self._callers.items()
        ]
        # Lists take a third of the memory of dictionaries.
        keys, records = list(self._keys), list(self._keys.values())
        called, results = list(self._results), list(self._results.values())
        types, digests = self._type_checksums.copy(), self._digests.copy()

        def lines() -> Iterator[Any]:
            yield evicted
            for *fields, indexes in callers:
                yield "caller", fields
                yield from _lines("numbers", indexes.items())
            unpacked = map(_KEY_RECORD.unpack, records)
            yield from _lines("keys", zip(map(bytes.hex, keys), unpacked, strict=True))
            yield from _lines("types", ((key.hex(), each) for key, each in types.items()))
            yield from _lines("results", zip(called, results, strict=True))
            yield from digests.lines()

        return LinesSnapshot(lines)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill new records from a snapshot."""
        return read_lines(chunks, self._load)

    def _load(self, kind: str, items: list[Any]) -> None:
        match kind:
            case "evicted":
                self._evicted_caller_ms, self._evicted_key_ms = items
            case "caller":
                name = bytes.fromhex(items[0])
                self._callers[name] = self._unchecked[name] = _CallerRecord(*items[1:])
            case "numbers":
                next(reversed(self._callers.values())).indexes.update(items)
                self._numbered += len(items)
            case "keys":
                for key, record in items:
                    self._add_key(bytes.fromhex(key), *record)
            case "types":
                self._type_checksums.update((bytes.fromhex(key), each) for key, each in items)
            case "digests":
                self._digests.load(*items)
            case "results":
                self._results.update(items)
                self._result_bytes += sum(len(result) for _, result in items)


def _lines(kind: str, pairs: Iterable[tuple[Any, Any]]) -> Iterator[Any]:
    items = iter(pairs)
    while batch := list(islice(items, LINE_ITEMS)):
        yield kind, batch


def _forgotten() -> ErrorResult:
    return unknown_result("the call was not repeated, because its record may have been dropped")


def _sorted_json(machine: str, method: str, arguments: dict[str, Any]) -> str:
    """Return ``[machine, method, arguments]`` as JSON with sorted keys, for a call's checksum.

    Scalar arguments take a faster path, which must produce exactly the same string.
    """
    if not SCALARS.issuperset(map(type, arguments.values())):
        return _dumps_sorted([machine, method, arguments])
    items = [f"{_quote(name)}: {dumps_scalar(arguments[name])}" for name in sorted(arguments)]
    return f"[{_quote(machine)}, {_quote(method)}, {{{', '.join(items)}}}]"


def _checksums(machine: str, command: bytes) -> tuple[int, int]:
    """Return a checksum of a call without its type tags, and one with them; 0 if it has no tags.

    Neither depends on the kind of the caller, or on the order of arguments.
    """
    try:
        call = decode_call(command)
    except InvalidCommand:
        return zlib.crc32(machine.encode() + command), 0
    plain = zlib.crc32(_sorted_json(machine, call.method, call.arguments).encode())
    if not call.tagged_text:
        return plain, 0
    # A tagged value has the key "$" twice, so a dictionary would lose the tag.
    pairs = loads_json(call.tagged_text, _SORTED_PAIRS)
    return plain, 1 + zlib.crc32(_dumps_sorted(dict(pairs)["values"]).encode())
