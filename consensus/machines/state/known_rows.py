"""Lets a member reuse the work of its first load when it receives the state of Begin.

A member with another label than its group loads its own snapshot at its start, and a later snapshot
while commands wait. Most rows are equal in both. What a load makes of a row depends only on the
row's stored text, on the description of the program that has written it, and on the active release.

The cache has one item for each row and timer of the first snapshot, and no command changes it.
It shares the converted texts and the indexes with the loaded state.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from itertools import filterfalse
from typing import Any, Final

from consensus.codec import Table
from consensus.codec.corrections import are_models_completed
from consensus.codec.table import index, rowtree
from consensus.codec.table.rows import RowGroup, Rows, digest_of
from consensus.codec.table.rowtree import Order, Tree
from consensus.codec.table.source import reader_of
from consensus.runtime import fast_paths
from consensus.statemachine import Steps

STEP_ROWS: Final = 2048
STEP_CHANGES: Final = 32
ROWS_PER_CHANGE: Final = fast_paths.limit(12, large=0)
"""Building an index for so many rows takes as long as changing it for one row."""


class KnownRows:
    """The rows of one machine's first snapshot."""

    def __init__(self) -> None:
        self.by_pair: dict[bytes, tuple[Order, str, int]] = {}
        """The order, the text and the digest for each stored pair of key and row."""
        self.passed_calls: Collection[str] = ()
        """The calls of the pending timers, if the check has found nothing in them."""
        self._origin: object = None
        self._tables: dict[str, Rows] | None = None
        """By attribute, with their indexes; None until the first load has ended."""

    @property
    def has_first_load(self) -> bool:
        return self._tables is not None

    def begin_snapshot(self, described: Any) -> None:
        """Forget all rows unless the snapshot that is read now has the origin of the first one."""
        origin = described, are_models_completed()
        if origin != self._origin:
            self.by_pair, self.passed_calls, self._origin = {}, (), origin

    def group_of(self, pairs: list[bytes], read: Callable[[list[bytes]], Any]) -> Any:
        """Return the ``RowGroup`` of some stored pairs. ``read`` returns that of unknown pairs."""
        found = list(map(self.by_pair.get, pairs))
        if not all(found):
            unknown = list(filterfalse(self.by_pair.__contains__, pairs))
            group = read(unknown)
            if type(group) is not RowGroup:  # the check has refused a row
                return group
            rows = zip(group.orders, group.texts, map(digest_of, group.texts), strict=True)
            self.by_pair.update(zip(unknown, rows, strict=True))
            found = list(map(self.by_pair.get, pairs))
        orders, texts, digests = zip(*found, strict=True)
        return RowGroup(list(orders), list(texts), sum(digests))

    def keep_indexes(self, state: Any) -> None:
        """End the first load, which has built the indexes of a decoded snapshot."""
        self._tables = {name: table._rows for name, table in _tables_in(state)}

    def pass_indexes(self, state: Any) -> Steps[None]:
        """Give the kept indexes to each table in which few rows differ, and empty the cache."""
        kept, self._tables = self._tables or {}, {}
        for name, table in _tables_in(state):
            if fast_paths.ENABLED and name in kept and kept[name].indexes:
                yield from _derive_indexes(kept[name], table)
        while self.by_pair:  # freeing a million rows in one step would cause an election
            for _ in range(min(STEP_ROWS, len(self.by_pair))):
                self.by_pair.popitem()
            yield None


def _tables_in(state: Any) -> Iterator[tuple[str, Table[Any, Any]]]:
    attributes = state.items() if isinstance(state, Mapping) else ()
    return ((name, value) for name, value in attributes if type(value) is Table)


def _derive_indexes(before: Rows, table: Table[Any, Any]) -> Steps[None]:
    rows = table._rows
    changed: list[Order] = []
    for orders in _differing_keys(before.tree, rows.tree):
        changed += orders
        if len(changed) * ROWS_PER_CHANGE > rows.size:
            return
        yield None
    indexes = before.indexes
    for count, order in enumerate(changed, 1):
        old, new = rowtree.find(before.tree, order), rowtree.find(rows.tree, order)
        indexes = index.changed(indexes, reader_of(table), order, old, new)
        if count % STEP_CHANGES == 0:
            yield None
    rows.indexes = indexes


def _differing_keys(one: Tree, other: Tree) -> Iterator[set[Order]]:
    """Yield the keys whose texts differ, for one range of keys after the other."""
    start = None
    for stop in [*sorted(_borders(one) + _borders(other)), None]:
        old, new = dict(rowtree.items(one, start, stop)), dict(rowtree.items(other, start, stop))
        yield {key for key, _ in old.items() ^ new.items()}
        start = stop


def _borders(tree: Tree) -> list[Order]:
    """Return the highest key of each node above the leaves, which has a few thousand rows."""
    height, keys, children = tree
    if height <= 1:
        return list(keys[-1:])
    return [key for child in children for key in _borders(child)]
