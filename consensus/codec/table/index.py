"""The indexes of a table. They are derived from the serialized rows, and never stored or hashed.

An index is a ``rowtree`` whose keys are *entries*. A row's entry is a flat tuple with the sort keys
of the indexed fields and then of the row's key; see ``parts``. Indexes are immutable, so undoing a
command only has to restore a reference.

No result and no error may depend on which indexes exist, because that differs between members.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import chain, islice, repeat
from operator import itemgetter
from typing import Any, Final, NamedTuple, Protocol

from consensus.codec.table import rowtree
from consensus.codec.table.merging import Run, tree_of, tree_steps
from consensus.codec.table.parts import (
    Entry,
    FieldPath,
    Fields,
    Kind,
    collapsed,
    compared_kind,
    count_kinds,
    element_entries,
    has_elements,
    kinds_in,
    paths_of,
    without_key,
    without_sign,
)
from consensus.codec.table.rowtree import Order, Tree
from consensus.statemachine import Steps

STEP_ROWS: Final = 4 * rowtree.CHILDREN_MAX
_NO_ENTRIES: Final[Iterable[Entry | None]] = repeat(None)


class TextReader(Protocol):
    """Reads fields from serialized rows, usually without decoding them; see ``FieldReader``."""

    @property
    def machine_classes(self) -> Any: ...

    def entries(self, indexes: Collection[Fields], order: Order, text: str) -> list[Entry]: ...
    def entries_of(self, indexes: Collection[Fields], order: Order, row: Any) -> list[Entry]: ...
    def entries_of_batch(
        self, indexes: Collection[Fields], orders: Sequence[Order], texts: Sequence[str]
    ) -> list[Sequence[Entry]]: ...
    def note_opened(
        self, indexes: Collection[Fields], order: Order, text: str, row: Any
    ) -> None: ...
    def value(self, text: str, path: FieldPath) -> Any: ...
    def class_of(self, text: str) -> type: ...
    def count_classes(self, texts: Sequence[str]) -> Counter[type]: ...
    def record_start(self, texts: Sequence[str]) -> str: ...
    def is_declared(self, name: str) -> bool: ...


class Index(NamedTuple):
    """An immutable index. Changing a row produces a new one, which shares most of the tree."""

    tree: Tree = rowtree.EMPTY
    """One entry for each row. Here, a list or set counts as a single unsortable value."""
    kinds: Mapping[tuple[Kind, ...], int] = {}
    """The number of rows for each combination of kinds that their fields have."""
    is_declared: bool = False
    elements: Mapping[int, Tree] = {}
    """For each field that holds lists or sets, by its number: a tree with one entry per element.
    Separate trees avoid an entry for each combination of elements. The items of tuples have their
    own trees under ``items_key``, because ``count_by`` must not count them."""
    record_start: str | None = None
    """If all rows are records of one class, the substring that names that class in each serialized
    row. It is "" once the classes have differed, and None before the first row. It saves
    ``all_classes`` a pass over the rows."""

    @classmethod
    def of_entries(cls, entries: Sequence[Entry]) -> Index:
        """Return the index of some rows, without ``kinds``."""
        whole, by_field = _runs_of(entries, any(map(has_elements, entries)))
        elements = {number: tree_of(run) for number, run in by_field.items()}
        return cls(tree_of(whole), elements=elements)

    def kinds_at(self, number: int, in_tuples: bool = False) -> set[Kind]:
        """Return the kinds that one field has in all rows."""
        return {compared_kind(each[number], in_tuples) for each in self.kinds}

    def emptied(self) -> Index:
        """Return the same index without rows."""
        return Index(is_declared=self.is_declared)

    def with_start(self, start: str) -> Index:
        """Return the index after it has received rows with this ``record_start``."""
        return self._replace(record_start=start if self.record_start in (None, start) else "")

    def moved(self, old: Entry | None, new: Entry | None) -> Index:
        """Return the index with a row's entry replaced. None means that the row does not exist."""
        if old == new:
            return self
        tree, kinds = self.tree, self.kinds
        lost = gained = None
        has_lists = (old and has_elements(old)) or (new and has_elements(new))
        if old:
            tree = rowtree.with_text(tree, collapsed(old) if has_lists else old, None)
            lost = kinds_in(without_key(old))
        if new:
            tree = rowtree.with_text(tree, collapsed(new) if has_lists else new, "")
            gained = kinds_in(without_key(new))
        if lost != gained:
            kinds = dict(kinds)
            if lost and (count := kinds.pop(lost) - 1):
                kinds[lost] = count
            if gained:
                kinds[gained] = kinds.get(gained, 0) + 1
        elements = self._moved_elements(old or (), new or ()) if has_lists else self.elements
        return Index(tree, kinds, self.is_declared, elements, self.record_start)

    def _moved_elements(self, old: Entry, new: Entry) -> dict[int, Tree]:
        trees = dict(self.elements)
        before, after = set(element_entries(old)), set(element_entries(new))
        for changes, text in (before - after, None), (after - before, ""):
            for number, entry in changes:
                trees[number] = rowtree.with_text(trees.get(number, rowtree.EMPTY), entry, text)
        return {number: tree for number, tree in trees.items() if any(rowtree.items(tree))}


Indexes = dict[Fields, Index]


def declared(indexes: Any, argument: str = "indexes") -> Indexes:
    """Validate ``indexes`` or ``unique`` of ``Table``, and return an empty index for each item."""
    # In a tuple, ("status", "due") could mean one index or two.
    if not isinstance(indexes, list) or not all(
        each and isinstance(each, str | tuple | list) for each in indexes
    ):
        raise TypeError(f'{argument} must be a list, such as ["customer", ("status", "due")]')
    names = (map(without_sign, [each] if isinstance(each, str) else each) for each in indexes)
    return dict.fromkeys(map(paths_of, names), Index(is_declared=True))


def changed(
    indexes: Indexes,
    reader: TextReader,
    order: Order,
    old: str | None,
    new: str | None,
    row: Any = None,
) -> Indexes:
    """Return the indexes after the serialized row with the key ``order`` has changed.

    Pass the object for ``new`` as ``row`` if it is available, which saves parsing the string.
    """
    before = after = _NO_ENTRIES
    if old:
        before = reader.entries(indexes, order, old)
    if new:
        after = reader.entries_of(indexes, order, row) or reader.entries(indexes, order, new)
        for fields, index in indexes.items():
            if index.record_start is None or index.record_start not in new:
                indexes = indexes | {fields: index.with_start(reader.record_start([new]))}
    if before == after:
        return indexes
    return dict(zip(indexes, map(Index.moved, indexes.values(), before, after), strict=True))


def build_steps(rows: Tree, empty: Indexes, reader: TextReader) -> Steps[Indexes]:
    """Build each of the ``empty`` indexes for ``rows``, in short steps.

    No step sorts many entries, because a sort holds the interpreter lock and would delay
    heartbeats.
    """
    runs: dict[Fields, list[Run]] = {fields: [] for fields in empty}
    element_runs: dict[Fields, dict[int, list[Run]]] = {fields: {} for fields in empty}
    kinds: dict[Fields, Counter[tuple[Kind, ...]]] = {fields: Counter() for fields in empty}
    starts = Index()
    written = filter(itemgetter(1), rowtree.items(rows))
    while batch := list(islice(written, STEP_ROWS)):
        orders, texts = zip(*batch, strict=True)
        found = reader.entries_of_batch(empty, orders, texts)
        starts = starts.with_start(reader.record_start(texts))
        for fields, entries in zip(empty, found, strict=True):
            kinds[fields].update(counts := count_kinds(entries))
            has_lists = not {frozenset, tuple}.isdisjoint(map(type, chain.from_iterable(counts)))
            whole, by_field = _runs_of(entries, has_lists)
            runs[fields].append(whole)
            for number, run in by_field.items():
                element_runs[fields].setdefault(number, []).append(run)
        yield None
    built = {}
    for fields, index in empty.items():
        tree = yield from tree_steps(runs.pop(fields))
        elements = {}
        for number, each in element_runs.pop(fields).items():
            elements[number] = yield from tree_steps(each)
        counted = dict(kinds[fields])
        built[fields] = Index(tree, counted, index.is_declared, elements, starts.record_start)
    return built


def _runs_of(entries: Sequence[Entry], has_lists: bool) -> tuple[Run, dict[int, Run]]:
    """Sort the entries of some rows, and return the sorted runs from which an index is built.

    The first result has one entry per row. The second has one entry per element of a collection, so
    that ``where(tags="red")`` can find a row whose ``tags`` is ``["red", "big"]``. Its key is ``n``
    for lists and sets in the index's field number ``n``, and ``-1 - n`` for tuples in that field.
    ``has_lists`` says whether any entry has a list, set or tuple.
    """
    if not has_lists:
        return tuple(sorted(entries)), {}
    by_field: dict[int, list[Entry]] = {}
    for number, entry in chain.from_iterable(map(element_entries, entries)):
        by_field.setdefault(number, []).append(entry)
    whole = tuple(sorted(map(collapsed, entries)))
    return whole, {number: tuple(sorted(each)) for number, each in by_field.items()}
