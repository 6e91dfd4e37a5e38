"""Evaluates a ``TableView``: finds and counts its rows, tests for a key, and cuts out pages.

The ``release`` arguments give the Raftyard release whose rules apply. For a command, that is the
release that was active when it created the view, so that every member and replay agrees.
"""

from __future__ import annotations

import sys
from collections import Counter
from itertools import islice
from typing import Any, Final, NamedTuple

from consensus.codec.current import is_watched
from consensus.codec.table import (
    checks,
    continuation,
    cursors,
    keys,
    lookups,
    parts,
    rowtree,
)
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.lookups import find_among as find_among
from consensus.codec.table.parts import HAS_ELEMENTS, NONE, UNORDERED, Elements, Entry
from consensus.codec.table.ranks import Rank
from consensus.codec.table.reads import EVERYTHING, note_read
from consensus.codec.table.rowtree import Order
from consensus.codec.table.selection import Found, LookupPurpose, Selection
from consensus.codec.table.source import Source, position_of, value_of
from consensus.codec.table.source import key_of as key_of
from consensus.codec.table.source import text_of as text_of
from consensus.runtime.behaviours import CHECKED_LOOKUPS, ISSUED_CURSORS
from consensus.runtime.releases import Release

_NO_KEYS: Final = (LOWEST, LOWEST)


class PageItems(NamedTuple):
    """The rows of one page, and the positions in the view at which it begins and ends."""

    texts: dict[Order, str]
    """The serialized rows by key, in page order. A row that was found through an index has ""."""
    since: Entry
    """The position of the cursor that the page continues; empty for the first page."""
    last: Entry
    """The position of its last row; empty for the last page."""


def find(table: Source, selection: Selection, purpose: str, release: Release) -> Found:
    """Return the rows that match a view's arguments; raise ``TypeError`` if those are invalid."""
    # An empty range: this registers the table with the running call, but reads no row.
    table._use(_NO_KEYS, is_range=True)
    try:
        if not selection.ordered:
            if selection.limit is not NONE:
                _check_key_limit(table, selection.limit)
                purpose = LookupPurpose.ROWS  # an index with further fields has other positions
            if not selection.equal:
                return Found(selection, table._rows.tree, None)
        if not CHECKED_LOOKUPS.applies_in(release):
            from consensus.legacy.lookups import find_unchecked

            return find_unchecked(table, selection, only_counts=purpose == LookupPurpose.NUMBER)
        return lookups.find(table, selection, purpose)
    except TypeError:
        note_read(table, EVERYTHING)
        raise


def has_row(table: Source, selection: Selection, order: Order, release: Release) -> bool:
    """Return whether a key has a row that matches a selection."""
    if rowtree.find(table._rows.tree, order) is None:
        return False
    if CHECKED_LOOKUPS.applies_in(release):
        checks.begin(table, selection, is_grouped=False)
    for path, wanted in selection.equal.items():
        if not parts.matches(parts.field_part(value_of(table, order, path), path), wanted):
            return False
    return selection.first <= position_of(table, order, selection.ordered) < selection.end


def page_items(
    table: Source, found: Found, limit: int, cursor: cursors.Cursor | None, release: Release
) -> PageItems:
    """Return at most ``limit`` rows after a cursor."""
    selection, since = found.selection, cursor.position if cursor else ()
    if cursor and ISSUED_CURSORS.applies_in(release):
        try:
            since = continuation.position_for(table, found, cursor)
        except ValueError:
            note_read(table, EVERYTHING)
            raise
    items = list(islice(found.entries(since), min(limit, sys.maxsize - 1) + 1))
    last: Entry = ()
    following: Entry = ()
    if len(items) > limit:
        entry, _ = items.pop()
        following = found.position_in(entry)
    texts = dict(found.rows_of(items))
    if following:
        last = position_of(table, next(reversed(texts)), selection.ordered)
    if is_watched():
        note_read(table, selection.read(since, following, with_rows=False))
    return PageItems(texts, since, last)


def count_groups(table: Source, found: Found, name: str) -> dict[Any, int]:
    """Return the number of rows for each value of the field ``name``, which sorts ``found``.

    Rows with the same value are adjacent in an index. So each group is counted as a range of the
    tree, and only one of its rows is read, to get the value to return.
    """
    sizes: Counter[Entry] = Counter()
    first_rows: dict[Entry, Order] = {}
    for tree in found.tree, found.elements:
        first, end = found.bounds()
        while item := next(rowtree.items(tree, first, end), None):
            entry, _ = item
            first = parts.without_key(entry) + HIGHEST
            part, order = parts.last_field(entry), parts.last_order(entry)
            sizes[part] += rowtree.count(tree, entry, first)
            first_rows[part] = min(order, first_rows.get(part, order))
    # A row with a list counts under both markers, so any excess is an unsortable value.
    if sizes.pop(UNORDERED, 0) > sizes.pop(HAS_ELEMENTS, 0):
        raise TypeError(f"some values of {name} have no order, so they cannot be counted")
    (path,), (is_descending, _) = found.selection.ordered, found.selection.descending
    counts: dict[Any, int] = {}
    for part in sorted(sizes, reverse=is_descending):
        value = value_of(table, first_rows[part], path)
        if type(value) is Elements:  # of 1 and 1.0, each member must take the same
            value = min((each for each in value if parts.value_part(each) == part), key=repr)
        # The two local times of a repeated hour have different orders, but are equal keys.
        counts[value] = counts.get(value, 0) + sizes[part]
    return counts


def parse_cursor(text: Any, selection: Selection, release: Release) -> cursors.Cursor:
    """Return the content of a cursor, or raise ``ValueError``."""
    return cursors.parse(text, selection.ordered, release)


def cursor_of(table: Source, selection: Selection, position: Entry) -> str:
    return continuation.cursor_of(table, position, selection.ordered)


def cursor_of_row(table: Source, selection: Selection, order: Order) -> str:
    return cursor_of(table, selection, position_of(table, order, selection.ordered))


def _check_key_limit(table: Source, limit: Entry) -> None:
    """Raise ``TypeError`` unless ``limit`` is comparable with the table's keys.

    ``limit`` is the sort key for the ``start`` or ``stop`` of a view that is sorted by key.
    """
    rank = parts.rank_of(limit)
    if rank > Rank.ENUM:
        raise TypeError(f"a key of a Table cannot be {parts.describe_kind(rank)}")
    keys.check_limit(table._rows.tree, parts.last_order(limit))
