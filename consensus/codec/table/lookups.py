"""Chooses the index for a lookup (``where``, ``order_by`` or ``count_by``), and finds its rows.

The *exact index* of a lookup, which the manual calls ideal, has the ``where`` fields and then the
``order_by`` fields. The result is then one range of that index.

Another index *narrows* the lookup if it begins with some of the lookup's fields. The rows in its
range are then filtered, and sorted in a temporary index. If no index narrows the lookup enough, the
exact index is built. Every method gives the same rows and the same errors.

An index stores one sorted *entry* per row in a B-tree, its *main tree*. ``where(tags="red")`` also
matches a row whose ``tags`` is a list, set or tuple with the element "red". The entries for such
elements are in separate *element trees*. ``selection`` has the arguments of the lookup.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import chain
from typing import Final, NamedTuple

from consensus.codec.table import checks, index, parts, rowtree
from consensus.codec.table.field_types import RowType
from consensus.codec.table.index import Index
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.parts import NONE, PART_SIZE, Entry, Fields
from consensus.codec.table.present import find_index, indexed_fields, note_use, present_index
from consensus.codec.table.rowtree import Order, Tree
from consensus.codec.table.selection import Found, LookupPurpose, Selection
from consensus.codec.table.source import Source, entry_of, reader_of, usage_of
from consensus.runtime import fast_paths
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps

log = get_logger("consensus.methods")

FEW_ROWS: Final = fast_paths.limit(100, large=1)
"""A lookup that has to filter at most this many rows never builds its exact index."""
_MISSED_INDEXES_MAX: Final = 256


class _Range(NamedTuple):
    """A range of index entries that includes all rows of a lookup, and possibly others."""

    fields: Fields
    source: Index
    trees: list[Tree]
    first: Entry
    end: Entry

    def size(self) -> int:
        return sum(rowtree.count(tree, self.first, self.end) for tree in self.trees)

    def entries(self) -> list[Entry]:
        ranges = (rowtree.items(tree, self.first, self.end) for tree in self.trees)
        return [entry for entry, _ in chain.from_iterable(ranges)]


def find(table: Source, selection: Selection, purpose: str) -> Found:
    """Return the rows of a lookup by fields, or raise ``TypeError`` if the lookup is invalid."""
    check = checks.begin(table, selection, purpose == LookupPurpose.GROUPS)
    equal, ordered = selection.equal, selection.ordered
    only_counts = purpose == LookupPurpose.NUMBER
    indexed = indexed_fields(table, selection.fields[0])
    fields = find_index(indexed, equal, ordered, only_counts=only_counts)
    if fields is None:
        narrowed = _narrowest(table, selection, indexed) if fast_paths.ENABLED else None
        if narrowed and not _deserves_index(table, selection.fields, narrowed.size()):
            return _filtered(table, selection, narrowed, check)
        fields = selection.fields
    exact = present_index(table, fields)
    prefix = selection.prefix(fields[: len(equal)])
    lists = exact.elements and [
        number for number in range(len(equal)) if _element_trees(fields, exact, selection, number)
    ]
    if lists and (
        len(lists) > 1 or (purpose == LookupPurpose.GROUPS and len(equal) in exact.elements)
    ):
        return _filtered(table, selection, _range_in(fields, exact, selection), check)
    note_use(table, fields, exact)
    if check:
        check.check_kinds(fields, exact)
    if lists:
        return Found(selection, _joined(_range_in(fields, exact, selection)), prefix)
    return Found(selection, exact.tree, prefix, exact.elements.get(len(equal), rowtree.EMPTY))


def find_among(table: Source, selection: Selection, orders: Iterable[Order]) -> Found:
    """Filter and sort the rows with the keys ``orders``, without validating the lookup."""
    fields, wanted = selection.fields, selection.equal.values()
    positions = []
    for order in orders:
        entry = entry_of(table, order, fields)
        if all(map(parts.matches, parts.split(entry), wanted)):
            positions.append(entry[PART_SIZE * len(wanted) :])
    temporary = Index.of_entries(positions)
    return Found(selection, temporary.tree, (), temporary.elements.get(0, rowtree.EMPTY))


def _filtered(
    table: Source, selection: Selection, narrowed: _Range, check: checks.LookupCheck | None
) -> Found:
    note_use(table, narrowed.fields, narrowed.source)
    if check:
        check.check_kinds(narrowed.fields, narrowed.source)
    return find_among(table, selection, map(parts.last_order, narrowed.entries()))


def _narrowest(table: Source, selection: Selection, indexed: Iterable[Fields]) -> _Range | None:
    """Return the smallest range to which an existing index narrows a lookup; None if none does.

    ``indexed`` has the fields of each existing index.
    """
    limited = selection.ordered[:1] if selection.limit is not NONE else ()
    ranges = [
        _range_in(fields, present_index(table, fields), selection)
        for fields in indexed
        if fields[0] in selection.equal or fields[0] in limited
    ]
    return min(ranges, key=_Range.size, default=None)


def _range_in(fields: Fields, found: Index, selection: Selection) -> _Range:
    """Return the range to which ``found``, the index on ``fields``, narrows a lookup.

    For ``where(customer="ann", paid=True)`` and an index on ``customer`` and ``date``, that is all
    of Ann's entries. If two ``where`` fields hold lists, only the index fields before the second
    are used, because there are no entries for combinations of elements.
    """
    trees, count = [found.tree], 0
    while count < len(fields) and fields[count] in selection.equal:
        if further := _element_trees(fields, found, selection, count):
            if len(trees) > 1:
                break
            trees += further
        count += 1
    prefix = selection.prefix(fields[:count])
    is_ordered = selection.ordered and fields[count : count + 1] == selection.ordered[:1]
    first, end = (selection.first, selection.end) if is_ordered else (LOWEST, HIGHEST)
    return _Range(fields, found, trees, prefix + first, prefix + end)


def _element_trees(fields: Fields, found: Index, selection: Selection, number: int) -> list[Tree]:
    """Return the element trees to search for the ``where`` field ``fields[number]``.

    ``found`` is the index on ``fields``. It can have one tree for the field's lists and sets, and
    one for its tuples.
    """
    keys, path = [number], fields[number]
    if found.elements and parts.looks_into_tuples(path, selection.equal[path]):
        keys.append(parts.items_key(number))
    return [found.elements[key] for key in keys if key in found.elements]


def _joined(exact: _Range) -> Tree:
    """Return a single B-tree with all entries in ``exact``, a range of the lookup's exact index.

    For ``where(tags="red")``, rows with ``tags="red"`` are in the main tree, and rows with
    ``tags=["red"]`` in an element tree. If just one tree has matches, that whole tree is returned.
    Otherwise the matches are copied into a new one.
    """
    trees = [tree for tree in exact.trees if any(rowtree.items(tree, exact.first, exact.end))]
    return trees[0] if len(trees) == 1 else Index.of_entries(exact.entries()).tree


def _deserves_index(table: Source, fields: Fields, count: int) -> bool:
    """Record that a lookup has to filter ``count`` rows, and return whether to build its index.

    The index on ``fields`` is built once such lookups have filtered half as many rows as the table
    has, which costs about as much as the build.
    """
    if count <= FEW_ROWS:
        return False
    filtered = usage_of(table).filtered
    total = filtered.pop(fields, 0) + count
    if 2 * total >= table._rows.size:
        return True
    if len(filtered) >= _MISSED_INDEXES_MAX:
        filtered.clear()
    filtered[fields] = total
    return False


def declare_steps(
    table: Source, declared: Collection[Fields], row_type: RowType | None = None
) -> Steps[None]:
    """Build the declared indexes that a table does not have yet, in steps of a few milliseconds."""
    rows = table._rows
    missing = {}
    for fields in declared:
        if (found := rows.indexes.get(fields)) is None:
            missing[fields] = Index(is_declared=True)
        elif not found.is_declared:
            rows.indexes = rows.indexes | {fields: found._replace(is_declared=True)}
    if missing:
        built = yield from index.build_steps(rows.tree, missing, reader_of(table))
        rows.indexes = rows.indexes | built
        for fields in built:
            if error := checks.wrong_name(table, fields, row_type):
                log.warning(f"a Table declares an index that no lookup can use: {error}")
