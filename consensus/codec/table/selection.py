"""The arguments of a view, and how to read the matching range of an index in the view's order.

An index *entry* is a flat tuple with one *part* (a sort key of two items) for each indexed field,
and one for the row's key. In the entries of a view, the parts of the ``where`` fields form a fixed
*prefix*. The rest is the row's *position*: its ``order_by`` fields and its key.

An index is ascending in all fields. A view that mixes directions reads it in groups: it finds the
next value of the first field, and then reads the entries with that value by the next field.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, repeat, takewhile
from operator import itemgetter
from typing import Final, NamedTuple

from consensus.codec.table import rowtree
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.parts import (
    NONE,
    PART_SIZE,
    Entry,
    FieldPath,
    Fields,
    last_order,
    part_of,
)
from consensus.codec.table.reads import ViewRead
from consensus.codec.table.rowtree import Order, Tree

_entry_of: Final = itemgetter(0)
_AFTER: Final = ()
"""Appending this item to an entry gives a bound that sorts directly after that entry."""


class LookupPurpose:
    """What a lookup needs of its rows. The members of an ``Enum`` take longer to read."""

    ROWS: Final = "rows"
    NUMBER: Final = "number"
    GROUPS: Final = "groups"
    """The number of rows for each value or element of the ordered field."""


class Selection(NamedTuple):
    """The arguments of ``where`` and ``order_by``, converted to paths and parts."""

    equal: Mapping[FieldPath, Entry] = {}
    """The part that each of these fields must have."""
    ordered: Fields = ()
    descending: tuple[bool, ...] = (False,)
    """The direction of each field of ``ordered``, and then of the key."""
    first: Entry = LOWEST
    end: Entry = HIGHEST
    """The view has the positions from ``first`` up to, but not including, ``end``."""
    limit: Entry = NONE
    """The part of ``start``, or else of ``stop``, for checking its type. ``NONE`` without
    either."""

    @property
    def fields(self) -> Fields:
        """The fields of the ideal index: those of ``where``, and then those of ``order_by``."""
        return (*self.equal, *self.ordered)

    def prefix(self, equal: Fields) -> Entry:
        """Return how the matching entries begin in an index that begins with these fields."""
        return sum(map(self.equal.__getitem__, equal), ())

    def read(self, since: Entry = (), until: Entry = (), *, with_rows: bool) -> ViewRead:
        """Return the index range that a watch depends on, for the rows between two positions."""
        first, end = self.first, self.end
        if since or until:
            is_descending = self.descending[0]
            size = PART_SIZE * len([*takewhile(is_descending.__eq__, self.descending)])
            low, high = (until, since) if is_descending else (since, until)
            first, end = max(first, low[:size]), min(end, high[:size] + HIGHEST)
        prefix = sum(self.equal.values(), ())
        return ViewRead(prefix + first, prefix + end, (*self.equal, *self.ordered), with_rows)


class Found(NamedTuple):
    """The result of a lookup: the tree that has its rows, and where in that tree they are."""

    selection: Selection
    tree: Tree
    prefix: Entry | None
    """What precedes the position in each entry. None for the tree of the rows, which has orders."""
    elements: Tree = rowtree.EMPTY
    """For ``count_by``: the entries for the elements of the ordered field; see ``Index``."""

    def bounds(self) -> tuple[Entry, Entry]:
        """Return the inclusive lower and the exclusive upper bound of the rows in ``tree``."""
        selection, prefix = self.selection, self.prefix
        if prefix is None:
            return self._bound(selection.first), self._bound(selection.end)
        return prefix + selection.first, prefix + selection.end

    def entries(self, after: Entry = ()) -> Iterator[tuple[Entry, str]]:
        """Return the items of the tree that follow a position, in the order of the selection."""
        selection = self.selection
        if after:
            return chain.from_iterable(self._following(after))
        return self._between(selection.first, selection.end, selection.descending)

    def rows_of(self, items: Iterable[tuple[Entry, str]]) -> Iterable[tuple[Order, str]]:
        """Return the order of the key in each item, and the row's text if the item has it."""
        if self.prefix is None:
            return items
        return zip(map(last_order, map(_entry_of, items)), repeat(""))

    def rows(self) -> Iterable[tuple[Order, str]]:
        """Return the order of each matching key, with its row's text or "", in the view's order."""
        return self.rows_of(self.entries())

    def position_in(self, entry: Entry) -> Entry:
        """Return the position in an entry. It can have 1 on one member and 1.0 on another."""
        return part_of(entry) if self.prefix is None else entry[len(self.prefix) :]

    def has(self, position: Entry) -> bool:
        """Return whether a row with the values of ``equal`` is at a position."""
        return rowtree.find(self.tree, self._bound(position)) is not None

    def _bound(self, limit: Entry) -> Entry:
        """Convert ``limit``, a position or a bound on positions, to a search key for ``self.tree``.

        For ``where(customer="ann").order_by("total")``, the tree is an index, so the result is the
        part for "ann" followed by ``limit``. A view that only sorts by key (``prefix`` is None)
        reads the table's own tree of rows, so ``limit`` is converted to the form of that tree's
        keys.
        """
        if self.prefix is not None:
            return self.prefix + limit
        is_nested = len(limit) > 1 and type(limit[1]) is tuple
        return (*limit[1], *limit[PART_SIZE:]) if is_nested else limit

    def _following(self, position: Entry) -> Iterator[Iterator[tuple[Entry, str]]]:
        """Yield consecutive ranges of entries that together are all rows after ``position``.

        For ``order_by("a", "-b")``, these are the rows with the same ``a`` and ``b`` and a later
        key, then those with the same ``a`` and a lower ``b``, and then those with a higher ``a``.
        """
        descending = self.selection.descending
        own = position
        for number in reversed(range(len(descending))):
            if number and descending[number - 1] == descending[number] and own is position:
                continue  # the last parts have one direction, so they are one range
            common = position[: number * PART_SIZE]
            if descending[number]:
                first, end = common, own
            else:
                first = (*own, _AFTER) if own is position else own + HIGHEST
                end = common + HIGHEST
            first, end = max(first, self.selection.first), min(end, self.selection.end)
            yield self._between(first, end, descending[number:])
            own = common

    def _between(
        self, first: Entry, end: Entry, descending: tuple[bool, ...]
    ) -> Iterator[tuple[Entry, str]]:
        """Return the entries with positions from ``first`` to before ``end``, in the view's order.

        ``descending`` has the direction of each part of a position: ``(False, True)`` sorts by one
        field upwards, and then by key downwards. It may omit leading parts that are equal
        throughout the range. Each entry is paired with its serialized row, or with "" if it is from
        an index.
        """
        if len(set(descending)) == 1:
            return rowtree.items(self.tree, self._bound(first), self._bound(end), descending[0])
        return self._in_groups(first, end, descending)

    def _in_groups(
        self, first: Entry, end: Entry, descending: tuple[bool, ...]
    ) -> Iterator[tuple[Entry, str]]:
        is_descending, further = descending[0], descending[1:]
        while item := next(self._between(first, end, (is_descending,)), None):
            entry, _ = item
            group = entry[len(self.prefix or ()) : -PART_SIZE * len(further)]
            yield from self._between(max(first, group), min(end, group + HIGHEST), further)
            first, end = (first, group) if is_descending else (group + HIGHEST, end)
