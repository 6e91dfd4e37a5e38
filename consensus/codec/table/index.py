"""The indexes of a table. Each is a function of the rows' texts, and is never stored or hashed.

An index is a ``rowtree`` whose keys are the entries of the rows; see ``parts``. No result and no
error may depend on which indexes exist, because that differs between members.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import islice, repeat
from operator import itemgetter
from typing import Any, Final, NamedTuple, Protocol

from consensus.codec.table import rowtree
from consensus.codec.table.merging import Run, tree_steps
from consensus.codec.table.parts import (
    Entry,
    FieldPath,
    Fields,
    Kind,
    count_kinds,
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
    def entries_of_batch(
        self, indexes: Collection[Fields], orders: Sequence[Order], texts: Sequence[str]
    ) -> list[Sequence[Entry]]: ...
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
    runs: dict[Fields, list[Run]] = {fields: [] for fields in empty}
    kinds: dict[Fields, Counter[tuple[Kind, ...]]] = {fields: Counter() for fields in empty}
    written = filter(itemgetter(1), rowtree.items(rows))
    while batch := list(islice(written, STEP_ROWS)):
        orders, texts = zip(*batch, strict=True)
        found = reader.entries_of_batch(empty, orders, texts)
        for fields, entries in zip(empty, found, strict=True):
            runs[fields].append(tuple(sorted(entries)))
            kinds[fields].update(count_kinds(entries))
        yield None
    built = {}
    for fields, index in empty.items():
        tree = yield from tree_steps(runs.pop(fields))
        built[fields] = Index(tree, dict(kinds[fields]), index.is_declared)
    return built
