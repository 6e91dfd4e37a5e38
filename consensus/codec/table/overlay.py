"""Copies of a table's indexes that follow its open rows, until these are closed.

A command can change an open row in place at any time, so a lookup probes the indexed fields of the
open rows. A row to which only the table refers is *settled*: it cannot change until the table
returns it again, and is not probed. So a loop of lookups and inserts takes linear time. Counts of
references may differ between members, and decide only how much work is done.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import compress
from operator import call, is_not
from sys import getrefcount
from typing import Any, Final
from weakref import getweakrefcount

from consensus.codec.plain import SCALARS
from consensus.codec.table import rowtree
from consensus.codec.table.index import Indexes, TextReader
from consensus.codec.table.parts import Entry, part_of, value_part
from consensus.codec.table.probes import Access, Probe, access_of, probe_of
from consensus.codec.table.rowtree import Order, Tree
from consensus.runtime.logs import get_logger

log = get_logger("consensus.methods")

SLOW_PROBES: Final = 5_000_000
"""So many probes take about half a second."""
_SPARE_PROBES: Final = 8
_LOOKUPS_PER_SWEEP: Final = 500


def _most_references(objects: list[Any]) -> int:
    return max(map(getrefcount, objects), default=0)


_ONE_PLACE: Final = _most_references([[]]) + 1
"""The count of an object that only one container refers to."""


class Overlay:
    """The present entries of a table's rows.

    Args:
        texts: the rows from which ``indexes`` result.
        opened: the table's open keys and rows, which the table goes on changing.
    """

    def __init__(
        self,
        texts: Tree,
        indexes: Indexes,
        opened: Mapping[Order, tuple[Any, Any]],
        reader: TextReader,
    ) -> None:
        self._texts = texts
        self._open = opened
        self._reader = reader
        self.indexes = indexes
        self.touched = set(opened)
        """The keys whose rows were returned, assigned or removed since ``update``."""
        self._entries: dict[Order, list[Entry] | None] = {}
        self._probes: list[Probe] = []
        self._seen: list[Any] = []
        self._orders: list[Order] = []
        """For each probe, its last value and the key of its row."""
        self._probes_max = _SPARE_PROBES
        self._lookups = 0
        self._probed = 0

    def update(self, rows: Tree) -> None:
        """Give ``indexes`` the present values. Of the table's ``rows``, only open ones differ."""
        self._lookups += 1
        is_sweep = len(self._probes) > self._probes_max or not self._lookups % _LOOKUPS_PER_SWEEP
        if is_sweep:  # probes refer to their rows, which cannot be settled meanwhile
            self.touched.update(self._orders)
            self._probes, self._seen, self._orders = [], [], []
        elif self._probes:
            self._probe()
        for order in self.touched:
            if order in self._open or rowtree.find(rows, order) is None:
                self._move(order)
        self.touched.clear()
        if is_sweep:
            self._probes_max = 2 * len(self._probes) + _SPARE_PROBES

    def _probe(self) -> None:
        before, self._seen = self._seen, list(map(call, self._probes))
        self.touched.update(compress(self._orders, map(is_not, before, self._seen)))
        self._probed += len(before)
        if self._probed - len(before) < SLOW_PROBES <= self._probed:
            log.warning(
                "a command is slow because each of its lookups examines all rows that its "
                "variables still refer to. Keep keys instead of rows, or store copies of the rows",
                rows=len(set(self._orders)),
            )

    def _move(self, order: Order) -> None:
        if order in self._entries:
            old = self._entries[order]
        elif text := rowtree.find(self._texts, order):
            old = self._reader.entries(self.indexes, order, text)
        else:
            old = None
        new = self._entries[order] = self._read(order) if order in self._open else None
        if old != new:
            for at, (fields, index) in enumerate(self.indexes.items()):
                self.indexes[fields] = index.moved(
                    old[at] if old else None, new[at] if new else None
                )

    def _read(self, order: Order) -> list[Entry]:
        """Return the entries of an open row, and add its probes unless it is settled."""
        holders = self._holders(order)
        is_settled = (
            holders is not None
            and _most_references(holders) <= _ONE_PLACE
            and not any(map(getweakrefcount, holders))
        )
        entries = []
        for fields in self.indexes:
            entry: Entry = ()
            for path in fields:
                value = self._open[order][1]
                for name in path:
                    probe = probe_of(value, name)
                    value = probe()
                    if not is_settled:
                        self._probes.append(probe)
                        self._seen.append(value)
                        self._orders.append(order)
                entry += value_part(value)
            entries.append(entry + part_of(order))
        return entries

    def _holders(self, order: Order) -> list[Any] | None:
        """Return the objects through which a row's indexed fields can change; None if unknown."""
        holders = {}
        for fields in self.indexes:
            for path in fields:
                value = self._open[order][1]
                for name in path:
                    kind: type = type(value)
                    if kind in SCALARS:
                        break
                    if access_of(kind, name) is Access.COMPUTED:
                        return None
                    holders[id(value)] = value
                    if kind.__dictoffset__:
                        holders[id(vars(value))] = vars(value)
                    value = probe_of(value, name)()
        return list(holders.values())
