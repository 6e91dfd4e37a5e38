"""Keeps copies of a table's indexes up to date with the rows that a command is modifying.

The table's own indexes describe the serialized rows. But a command can modify an *open* (decoded)
row in place at any time, without the table noticing. So before each lookup, the overlay *probes*
the indexed fields of the open rows: it reads them again, and compares them with the last values.

A *holder* is a row, or an object on the path from a row to an indexed field. Two rules keep a loop
of lookups and inserts linear rather than quadratic:

- A holder that can be reached only through the table is not probed. It cannot change until the
  table returns its row again.
- A holder that several rows share is probed once.

The first rule relies on reference counts. They may differ between members, so they decide only how
much work is done, and never a result.

To *watch* a holder's field is to include it in the probing before each lookup. An ``order`` is the
sort key that identifies a row, and an *entry* is what an index stores for a row.
"""

from __future__ import annotations

from collections.abc import Mapping
from itertools import compress, count
from operator import call, is_not, not_
from typing import Any, Final

from consensus.codec.ownership import are_private
from consensus.codec.plain import SCALARS
from consensus.codec.table import rowtree
from consensus.codec.table.index import Indexes, TextReader
from consensus.codec.table.parts import Entry, FieldPath, field_part, part_of
from consensus.codec.table.paths import follows
from consensus.codec.table.probes import (
    Access,
    Probe,
    access_of,
    collections_of,
    elements_probe,
    probe_of,
    value_in,
)
from consensus.codec.table.rowtree import Order, Tree
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import CHECKED_LOOKUPS
from consensus.runtime.logs import get_logger

log = get_logger("consensus.methods")

SLOW_PROBES: Final = 5_000_000
"""A command that makes this many probes, which take about half a second, logs a warning."""
_SPARE_PROBES: Final = 8
_LOOKUPS_PER_SWEEP: Final = fast_paths.limit(500, large=2)


class _Watches:
    """The watched fields. A field has changed if probing it gives another object than last time.

    For each field, parallel lists have the function that reads it, its last value, and the rows in
    which its holder was found.
    """

    def __init__(self) -> None:
        self._places: dict[tuple[int, str, bool], int] = {}
        """Each field's position in the lists, by the ``id`` of its holder and how the field is
        read. The probe keeps the holder alive, so the ``id`` is not reused."""
        self._probes: list[Probe] = []
        self._seen: list[Any] = []
        self._orders: list[set[Order]] = []
        """The keys of the rows in which the holder has been found."""

    def __len__(self) -> int:
        return len(self._probes)

    def add(self, holder: Any, name: str, order: Order, with_defaults: bool = True) -> None:
        """Probe a field of a holder. The name "" stands for the elements of a list or set."""
        place = self._places.setdefault((id(holder), name, with_defaults), len(self._probes))
        if place == len(self._probes):
            probe = probe_of(holder, name, with_defaults) if name else elements_probe(holder)
            self._probes.append(probe)
            self._seen.append(probe())
            self._orders.append(set())
        self._orders[place].add(order)

    def changed_rows(self) -> set[Order]:
        """Return the keys of the rows with a field that has changed since the last call."""
        before, self._seen = self._seen, list(map(call, self._probes))
        return set[Order]().union(*compress(self._orders, map(is_not, before, self._seen)))

    def remove_unshared(self) -> set[Order]:
        """Stop watching holders that belong to only one row, and return the keys of those rows.

        The caller examines these rows again. Without the probes' references, it can tell whether
        the command still refers to them.
        """
        is_shared = [len(orders) > 1 for orders in self._orders]
        removed = set[Order]().union(*compress(self._orders, map(not_, is_shared)))
        self._places = dict(zip(compress(self._places, is_shared), count()))
        self._probes = list(compress(self._probes, is_shared))
        self._seen = list(compress(self._seen, is_shared))
        self._orders = list(compress(self._orders, is_shared))
        return removed


class Overlay:
    """A table's indexes, adjusted for the current values of its open rows.

    Args:
        texts: the serialized rows that ``indexes`` were built from.
        opened: the table's own dictionary of open keys and rows, which it continues to change.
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
        self._watches = _Watches()
        self._probes_max = _SPARE_PROBES
        self._lookups = 0
        self._probed = 0

    def update(self, rows: Tree) -> None:
        """Bring ``indexes`` up to date before a lookup. ``rows`` shows which keys still exist."""
        self._lookups += 1
        probes = len(self._watches)
        if probes:
            self.touched |= self._watches.changed_rows()
            self._count_probes(probes)
        is_sweep = probes > self._probes_max or not self._lookups % _LOOKUPS_PER_SWEEP
        if is_sweep:  # the command may have stopped referring to some holders
            self.touched |= self._watches.remove_unshared()
        for order in self.touched:
            if order in self._open or rowtree.find(rows, order) is None:
                self._move(order)
        self.touched.clear()
        if is_sweep:
            self._probes_max = 2 * len(self._watches) + _SPARE_PROBES

    def _count_probes(self, probes: int) -> None:
        self._probed += probes
        if self._probed - probes < SLOW_PROBES <= self._probed:
            log.warning(
                "a command is slow because each of its lookups examines all rows that its "
                "variables still refer to. Keep keys instead of rows, or store copies of the rows",
                fields=probes,
            )

    def _move(self, order: Order) -> None:
        """Replace the index entries of the row with the key ``order`` by its current ones."""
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
        """Compute a loaded row's entry in each index: its indexed values, followed by its key.

        The command can still modify the row, so those fields are also watched for changes.
        """
        entries = []
        for fields in self.indexes:
            entry: Entry = ()
            for path in fields:
                self._watch(order, [self._open[order][1]], path, 0, False, ())
                entry += field_part(value_in(self._open[order][1], path), path)
            entries.append(entry + part_of(order))
        return entries

    def _watch(
        self,
        order: Order,
        holder: list[Any],
        path: FieldPath,
        start: int,
        is_reachable: bool,
        outer: tuple[int, ...],
    ) -> None:
        """Watch each step of ``path`` that the command could change without using the table.

        For ``owner.team``, the steps are the row's ``owner`` and that owner's ``team``. Watching
        begins at the first holder that something else refers to, such as a variable of the command,
        or whose field is computed when it is read.

        Args:
            order: identifies the row whose index entries a change would affect.
            holder: a list whose only item is the holder to begin with. Passing that object itself
                would raise its reference count, as if the command referred to it.
            path: the names that lead from the row to the indexed field.
            start: how many of these names lead from the row to ``holder``.
            is_reachable: watching has already begun at an earlier holder on the path.
            outer: the ``id`` of each collection directly around the holder, to stop at a list that
                contains itself.
        """
        collections, with_defaults = collections_of(path), follows(path, CHECKED_LOOKUPS)
        for step, name in enumerate((*path[start:], ""), start):
            kind: type = type(holder[0])
            if kind in collections:
                self._watch_elements(order, holder, path, step, is_reachable, outer)
                return
            if not name:
                return
            if kind in SCALARS or (access := access_of(kind, name, with_defaults)) is Access.NEVER:
                return
            if kind.__dictoffset__:
                holder.append(vars(holder[0]))
            is_reachable = is_reachable or access is Access.COMPUTED or not are_private(holder)
            if is_reachable and (kind.__dictoffset__ or not issubclass(kind, tuple)):
                self._watches.add(holder[0], name, order, with_defaults)
            holder, outer = [probe_of(holder[0], name, with_defaults)()], ()

    def _watch_elements(
        self,
        order: Order,
        holder: list[Any],
        path: FieldPath,
        start: int,
        is_reachable: bool,
        outer: tuple[int, ...],
    ) -> None:
        if id(holder[0]) in outer:
            return
        outer += (id(holder[0]),)
        is_reachable = is_reachable or not are_private(holder)
        if is_reachable and type(holder[0]) is not tuple:
            self._watches.add(holder[0], "", order)
        for element in [[each] for each in holder[0] if type(each) not in SCALARS]:
            self._watch(order, element, path, start, is_reachable, outer)
