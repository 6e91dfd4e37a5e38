"""The indexes of a table. Each is a function of the rows' texts, and is never stored or hashed.

An index is a ``rowtree`` whose keys are the entries of the rows; see ``parts``. No result and no
error may depend on which indexes exist, because that differs between members.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import islice, repeat
from typing import Any, Final, NamedTuple, Protocol

from consensus.codec.table import rowtree
from consensus.codec.table.parts import (
    Entry,
    FieldPath,
    Fields,
    Kind,
    kinds_in,
    paths_of,
    without_key,
)
from consensus.codec.table.rowtree import Order, Tree
from consensus.statemachine import Steps

STEP_ROWS: Final = 4 * rowtree.CHILDREN_MAX
_NO_ENTRIES: Final[Iterable[Entry | None]] = repeat(None)


class TextReader(Protocol):
    """The part of ``FieldReader`` that tables use."""

    def entries(self, indexes: Collection[Fields], order: Order, text: str) -> list[Entry]: ...
    def entries_of(self, indexes: Collection[Fields], order: Order, row: Any) -> list[Entry]: ...
    def note_opened(
        self, indexes: Collection[Fields], order: Order, text: str, row: Any
    ) -> None: ...
    def value(self, text: str, path: FieldPath) -> Any: ...
    def is_declared(self, name: str) -> bool: ...


class Index(NamedTuple):
    """One index at one time."""

    tree: Tree = rowtree.EMPTY
    kinds: Mapping[tuple[Kind, ...], int] = {}
    """The number of rows for each combination of kinds that their fields have."""
    is_declared: bool = False

    def emptied(self) -> Index:
        """Return the same index without rows."""
        return Index(is_declared=self.is_declared)

    def moved(self, old: Entry | None, new: Entry | None) -> Index:
        """Return the index in which a row has another entry. None stands for no row."""
        if old == new:
            return self
        tree, kinds = self.tree, self.kinds
        lost = gained = None
        if old:
            tree, lost = rowtree.with_text(tree, old, None), kinds_in(without_key(old))
        if new:
            tree, gained = rowtree.with_text(tree, new, ""), kinds_in(without_key(new))
        if lost != gained:
            kinds = dict(kinds)
            if lost and (count := kinds.pop(lost) - 1):
                kinds[lost] = count
            if gained:
                kinds[gained] = kinds.get(gained, 0) + 1
        return Index(tree, kinds, self.is_declared)


Indexes = dict[Fields, Index]


def declared(indexes: Any) -> Indexes:
    """Return empty indexes for the argument of a ``Table``."""
    # In a tuple, ("status", "due") could mean one index or two.
    if not isinstance(indexes, list) or not all(
        each and isinstance(each, str | tuple | list) for each in indexes
    ):
        raise TypeError('indexes must be a list, such as ["customer", ("status", "due")]')
    names = ([each] if isinstance(each, str) else each for each in indexes)
    return dict.fromkeys(map(paths_of, names), Index(is_declared=True))


def changed(
    indexes: Indexes,
    reader: TextReader,
    order: Order,
    old: str | None,
    new: str | None,
    row: Any = None,
) -> Indexes:
    """Return the indexes after the change of one text. ``row`` is the object of the new text."""
    before = after = _NO_ENTRIES
    if old:
        before = reader.entries(indexes, order, old)
    if new:
        after = reader.entries_of(indexes, order, row) or reader.entries(indexes, order, new)
    if before == after:
        return indexes
    return dict(zip(indexes, map(Index.moved, indexes.values(), before, after), strict=True))


def build_steps(rows: Tree, empty: Indexes, reader: TextReader) -> Steps[Indexes]:
    """Return some indexes for the rows. No step sorts much, as that keeps the interpreter lock."""
    runs: dict[Fields, list[tuple[Entry, ...]]] = {fields: [] for fields in empty}
    items = rowtree.items(rows)
    while batch := list(islice(items, STEP_ROWS)):
        found = [reader.entries(empty, order, text) for order, text in batch if text]
        for each, entries in zip(runs.values(), zip(*found, strict=True), strict=False):
            each.append(tuple(sorted(entries)))  # the garbage collector stops scanning a tuple
        yield None
    built = {}
    for fields, index in empty.items():
        leaves: list[Tree] = []
        kinds: Counter[tuple[Kind, ...]] = Counter()
        merged = heapq.merge(*runs.pop(fields))
        while part := list(islice(merged, STEP_ROWS)):
            leaves += rowtree.nodes_of(0, part, [""] * len(part))
            kinds.update([kinds_in(without_key(entry)) for entry in part])
            yield None
        built[fields] = Index(rowtree.of_nodes(leaves), dict(kinds), index.is_declared)
    return built
