"""Implements ``count_by``.

Rows with the same value are adjacent in an index. So each group is counted as a range of the tree,
and only one of its rows is read, to get the value to return.
"""

from __future__ import annotations

from collections import Counter
from typing import Any

from consensus.codec.table import parts, rowtree
from consensus.codec.table.keys import HIGHEST
from consensus.codec.table.parts import HAS_ELEMENTS, UNORDERED, Elements, Entry
from consensus.codec.table.rowtree import Order
from consensus.codec.table.selection import Found
from consensus.codec.table.source import Source, value_of


def count_groups(table: Source, found: Found, name: str) -> dict[Any, int]:
    """Return the number of rows for each value of the field ``name``, which sorts ``found``."""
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
