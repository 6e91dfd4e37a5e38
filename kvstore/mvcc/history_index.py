"""Finds the records of a key range in the history, without reading the records of other keys.

When many watches resume, they all need the same part of the history. The first one reads it and
leaves *runs* here: the keys of consecutive records, sorted. The others search these runs. Runs are
only in memory and contain no values.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import Final

import attrs

from kvstore.mvcc.backend import Backend
from kvstore.mvcc.missing import OUT_OF_ORDER, check_last_revision, check_next_revision
from kvstore.mvcc.records import Damaged, payload_of, revision_of, verify_checksum
from kvstore.mvcc.state import StoreState
from kvstore.pb.mvccpb_pb2 import KeyValue

RUN_RECORDS: Final = 1024
RUN_RECORD_BYTES: Final = 2 * 2**20
"""Limits of the records that are read for one run."""

CACHED_RUNS_MAX: Final = 256
CACHED_BYTES_MAX: Final = 16 * 2**20
ENTRY_BYTES: Final = 160
"""Memory of one entry besides its key."""

_start_of: Final = attrgetter("start")


@attrs.define(slots=True, eq=False)
class _Run:
    """The sorted (key, name) of all records with names in [start, end)."""

    start: bytes
    end: bytes
    entries: list[tuple[bytes, bytes]] = attrs.field(factory=list)
    size: int = ENTRY_BYTES
    last_use: int = 0


class HistoryIndex:
    """The runs that were used last, for one database file."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._runs: list[_Run] = []
        """In order, without overlaps."""
        self._uses = 0

    def find(
        self, state: StoreState, start: bytes, end: bytes, key: bytes, key_end: bytes | None
    ) -> tuple[list[bytes], bytes]:
        """Search one run for the records of the keys in [key, key_end).

        Return their names in [start, end) in order, and the name at which to continue. Compaction
        may have removed some of them. ``end`` is at most the start of the next revision.
        """
        at = bisect_right(self._runs, start, key=_start_of)
        if at and start < self._runs[at - 1].end:
            run = self._runs[at - 1]
        else:
            limit = min(end, self._runs[at].start) if at < len(self._runs) else end
            run = self._insert(at, self._read(state, start, limit))
        run.last_use = self._uses = self._uses + 1
        entries = run.entries
        first = bisect_left(entries, (key,))
        last = None if key_end is None else bisect_left(entries, (key_end,), first)
        return sorted([name for _, name in entries[first:last] if start <= name < end]), run.end

    def _read(self, state: StoreState, start: bytes, end: bytes) -> _Run:
        """Read a run from ``start`` on, and check that no record is missing in it."""
        run = _Run(start, end)
        main, sub = revision_of(start)
        expected = (main, sub) if sub else (main - 1, 1)
        read_bytes = 0
        with self._backend.txn.cursor(db=self._backend.revisions) as cursor:
            if not cursor.set_range(start):
                check_last_revision(expected[0], state.revision, state.compact_revision)
                return run
            for name, stored in cursor:
                main, sub = revision_of(name)
                check_next_revision(expected, (main, sub), state.compact_revision)
                if name < start:
                    raise Damaged("revision", name, OUT_OF_ORDER)
                if name >= end or len(run.entries) == RUN_RECORDS or read_bytes > RUN_RECORD_BYTES:
                    run.end = min(name, end)
                    break
                expected = (main, sub + 1)
                verify_checksum("revision", name, stored)
                key = KeyValue.FromString(payload_of(stored)).key
                run.entries.append((key, name))
                run.size += ENTRY_BYTES + len(key)
                read_bytes += len(stored)
            else:
                check_last_revision(expected[0], state.revision, state.compact_revision)
        return run

    def _insert(self, at: int, run: _Run) -> _Run:
        """Add a run, joined with small neighbours; remove the least recently used ones."""
        runs = self._runs
        for neighbour in runs[max(at - 1, 0) : at + 1]:
            adjacent = neighbour.end == run.start or neighbour.start == run.end
            small = len(neighbour.entries) + len(run.entries) <= RUN_RECORDS
            if adjacent and small and neighbour.size + run.size <= RUN_RECORD_BYTES:
                runs.remove(neighbour)
                run.start, run.end = min(run.start, neighbour.start), max(run.end, neighbour.end)
                run.entries += neighbour.entries
                run.size += neighbour.size
        run.entries.sort()
        while runs and (
            len(runs) >= CACHED_RUNS_MAX
            or run.size + sum(each.size for each in runs) > CACHED_BYTES_MAX
        ):
            runs.remove(min(runs, key=attrgetter("last_use")))
        runs.insert(bisect_right(runs, run.start, key=_start_of), run)
        return run
