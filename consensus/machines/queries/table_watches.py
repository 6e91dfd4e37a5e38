"""Lets the watch of a query sleep until something has changed that the query has read.

After commands, the tables are compared with their former contents, which takes time for the changed
rows only. A change of any attribute outside the tables wakes all watches.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, Self

from consensus.codec import Table
from consensus.codec.current import WATCHED, TableUser
from consensus.codec.pieces import is_large
from consensus.codec.table import parts, rowtree
from consensus.codec.table.mapping import current_rows
from consensus.codec.table.parts import Entry, Fields
from consensus.codec.table.reads import Read, ViewRead
from consensus.codec.table.rows import Rows
from consensus.errors import ConsensusError
from consensus.machines.state.attributes import attributes_of, changed_class_attributes
from consensus.runtime import fast_paths

OTHER_OBJECTS_MAX: Final = 500
"""Attributes outside the tables that are larger are not compared, and count as changed."""
CHANGED_NODES_MAX: Final = 500

Reads = Mapping[int, set[Read]]
"""What a query has read, by the ``id`` of each table."""
_Sleepers = set[asyncio.Future[None]]


class WatchedQuery:
    """Records what the query reads that the current task runs in the ``with`` block."""

    def __init__(self) -> None:
        self._queries: list[TableUser] = []

    def __enter__(self) -> Self:
        self._token = WATCHED.set(self._queries)
        return self

    def __exit__(self, *_: object) -> None:
        WATCHED.reset(self._token)

    async def sleep(self, changed: Callable[[int], Awaitable[int]], index: int) -> None:
        """Wait until the query could have another result; return at once if that is unknown.

        No command may have run since the query.

        Args:
            changed: waits for a change of the machine after an index, and returns the next index.
            index: the applied index.
        """
        if len(self._queries) != 1 or not (query := self._queries[0]).reads or query.reads_clock:
            return
        adapter, key = query.machine._raftyard_adapter, id(query.machine)
        if not adapter.is_running or adapter.own.query or not fast_paths.ENABLED:
            return
        watches = _by_machine.get(key) or _by_machine.setdefault(key, _Watches(query.machine))
        try:
            await watches.sleep(query.reads, changed, index)
        finally:
            if not watches.sleepers:
                _by_machine.pop(key, None)


_by_machine: Final[dict[int, _Watches]] = {}


class _Watches:
    """The sleeping watches of one machine."""

    def __init__(self, machine: Any) -> None:
        self._machine = machine
        self._tables: dict[str, tuple[Table[Any, Any], Rows | None]] = {}
        self._others: str | None = None
        """The text of the other attributes, if it is short."""
        self.sleepers: _Sleepers = set()
        self._by_key: defaultdict[tuple[int, Read], _Sleepers] = defaultdict(set)
        self._by_range: defaultdict[tuple[int, Read], _Sleepers] = defaultdict(set)
        self._task: asyncio.Task[None] | None = None

    async def sleep(
        self, reads: Reads, changed: Callable[[int], Awaitable[int]], index: int
    ) -> None:
        self._compare()
        own = {id(table) for table, _ in self._tables.values()}
        if self._others is None or not own.issuperset(reads):
            return
        woken = asyncio.get_running_loop().create_future()
        places = [
            (self._by_range if read and read[1] is not None else self._by_key, (table, read))
            for table, found in reads.items()
            for read in found
        ]
        self.sleepers.add(woken)
        for sleepers, place in places:
            sleepers[place].add(woken)
        if self._task is None:
            self._task = asyncio.create_task(self._follow(changed, index))
        try:
            await woken
        finally:
            self.sleepers.discard(woken)
            for sleepers, place in places:
                sleepers[place].discard(woken)
                if not sleepers[place]:
                    del sleepers[place]
            if not self.sleepers and self._task is not None:
                self._task.cancel()
                self._task = None

    async def _follow(self, changed: Callable[[int], Awaitable[int]], index: int) -> None:
        try:
            with contextlib.suppress(ConsensusError):  # each watch gets the error itself
                while True:
                    index = await changed(index)
                    self._compare()
        finally:
            if self._task is asyncio.current_task():
                self._task = None
                _wake(self.sleepers)

    def _compare(self) -> None:
        """Wake the watches whose reads have changed since the last call."""
        before, others = self._tables, self._others
        attributes = attributes_of(self._machine)
        names = [name for name, value in attributes.items() if type(value) is Table]
        self._tables = {
            name: (attributes[name], current_rows(attributes.pop(name))) for name in names
        }
        self._others = None
        if not (is_large(attributes, OTHER_OBJECTS_MAX) or changed_class_attributes(self._machine)):
            with contextlib.suppress(TypeError):
                self._others = type(self._machine)._raftyard_methods.codec.dumps(attributes)
        if others is None or others != self._others or before.keys() != self._tables.keys():
            _wake(self.sleepers)
            return
        for name, (table, rows) in self._tables.items():
            former, old = before[name]
            if former is not table or old is None or rows is None:
                _wake(self.sleepers)
            elif old.tree is not rows.tree and self.sleepers:
                self._wake_readers(id(table), old, rows)

    def _wake_readers(self, table: int, old: Rows, new: Rows) -> None:
        if (keys := rowtree.differing_keys(old.tree, new.tree, CHANGED_NODES_MAX)) is None:
            _wake(self.sleepers)
            return
        if old.size != new.size:
            _wake(self._by_key.get((table, None), set()))
        for key in keys:
            _wake(self._by_key.get((table, (key, None)), set()))
        ordered = sorted(keys)
        entries = functools.cache(functools.partial(self._changed_entries, ordered, old, new))
        for (other, read), sleepers in self._by_range.items():
            if other != table or read is None or read[1] is None:
                continue
            found = entries(read.fields, read.with_rows) if type(read) is ViewRead else ordered
            if found is None or bisect_left(found, read[0]) < bisect_left(found, read[1]):
                _wake(sleepers)

    def _changed_entries(
        self, keys: list[rowtree.Order], old: Rows, new: Rows, fields: Fields, with_rows: bool
    ) -> list[Entry] | None:
        """Return the old and new entries of the changed rows, or only of those that have moved.

        The result is None if an entry has several lists, whose combinations would be too many.
        """
        reader = type(self._machine)._raftyard_methods.codec.for_rows().fields

        def entries_in(rows: Rows) -> set[Entry]:
            texts = ((key, rowtree.find(rows.tree, key)) for key in keys)
            return {reader.entries([fields], key, text)[0] for key, text in texts if text}

        before, after = entries_in(old), entries_in(new)
        found = []
        for entry in before | after if with_rows else before ^ after:
            if sum(map(parts.has_elements, parts.split(entry))) > 1:
                return None
            found += [parts.collapsed(entry), *(each for _, each in parts.element_entries(entry))]
        return sorted(found)


def _wake(sleepers: _Sleepers) -> None:
    for woken in sleepers:
        if not woken.done():
            woken.set_result(None)
