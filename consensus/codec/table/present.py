"""Supplies an index with the present values of a table's rows, and keeps the recently used ones."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection, Mapping
from itertools import chain
from typing import Final

from consensus.codec.current import CURRENT
from consensus.codec.table import index, rowtree
from consensus.codec.table.index import Index
from consensus.codec.table.overlay import Overlay
from consensus.codec.table.parts import Entry, FieldPath, Fields, differs_for_old_paths
from consensus.codec.table.paths import OldPath, follows, in_release
from consensus.codec.table.probes import NAMES_WITH_DEFAULTS
from consensus.codec.table.rows import Rows
from consensus.codec.table.source import Source, reader_of, usage_of
from consensus.runtime.behaviours import CHECKED_LOOKUPS
from consensus.statemachine import run_steps

UNDECLARED_MAX: Final = 8
"""For one table. A further undeclared index replaces the one whose last use is the oldest."""


def indexed_fields(table: Source, like: FieldPath) -> Collection[Fields]:
    """Return the fields of a table's indexes, with the rules of a path of the lookup."""
    if type(like) is OldPath:
        return [in_release(like.release, fields) for fields in table._rows.indexes]
    return table._rows.indexes


def find_index(
    candidates: Collection[Fields],
    equal: Mapping[FieldPath, Entry],
    ordered: Fields,
    *,
    only_counts: bool,
) -> Fields | None:
    """Return the fields of an exact index. Further fields do no harm if the lookup only counts."""
    size = len(equal) + len(ordered)
    for fields in candidates:
        has_size = len(fields) == size or (only_counts and len(fields) > size)
        has_order = has_size and fields[len(equal) : size] == ordered
        if has_order and equal.keys() == {*fields[: len(equal)]}:
            return fields
    return None


def present_index(table: Source, fields: Fields) -> Index:
    """Return an index with the present values of all rows."""
    if type(fields[0]) is OldPath:
        # Usually both rules give the same entries, so an upgrade need not build a second index.
        current = tuple(map(tuple, fields))
        note_use(table, current, shared := present_index(table, current))
        if _serves_old_paths(shared, fields):
            return shared
    overlay = table._overlay
    if overlay is None and not table._open:
        return _stored_index(table, fields)
    if overlay is None or fields not in overlay.indexes:
        added, stored = _stored_index(table, fields), table._rows.indexes
        earlier = overlay.indexes if overlay else ()
        indexes = {each: stored[each] for each in earlier if each in stored} | {fields: added}
        overlay = table._overlay = Overlay(table._rows.tree, indexes, table._open, reader_of(table))
    overlay.update(table._rows.tree)
    return overlay.indexes[fields]


def _serves_old_paths(current: Index, fields: Fields) -> bool:
    if any(map(differs_for_old_paths, chain.from_iterable(current.kinds))):
        return False
    return follows(fields[0], CHECKED_LOOKUPS) or (
        not current.elements and all(map(NAMES_WITH_DEFAULTS.isdisjoint, fields))
    )


def note_use(table: Source, fields: Fields, used: Index) -> None:
    """Let an index be the last that the table drops."""
    if not used.is_declared:
        recent = usage_of(table).recent
        recent[fields] = recent.pop(fields, None)


def _stored_index(table: Source, fields: Fields) -> Index:
    """Return the index of a table's texts, and build it if necessary."""
    rows = table._rows
    if fields in rows.indexes:
        return rows.indexes[fields]
    reader = reader_of(table)
    # The content before the command gets the index first, so that a refusal does not lose it.
    before = table._before if table._writer and table._before.size <= 2 * rows.size else rows
    if fields not in before.indexes:
        began_s = time.thread_time()
        built = run_steps(index.build_steps(before.tree, {fields: Index()}, reader))
        _keep(table, before, fields, built[fields])
        if (running := CURRENT.get()) is not None and type(fields[0]) is not OldPath:
            running.note_index_build(table, fields, time.thread_time() - began_s)
    indexes = {fields: before.indexes[fields]}
    for order in rowtree.differing_keys(before.tree, rows.tree, sys.maxsize) or ():
        old, new = rowtree.find(before.tree, order), rowtree.find(rows.tree, order)
        indexes = index.changed(indexes, reader, order, old, new)
    _keep(table, rows, fields, indexes[fields])
    return indexes[fields]


def _keep(table: Source, rows: Rows, fields: Fields, built: Index) -> None:
    note_use(table, fields, built)
    usage, indexes = usage_of(table), rows.indexes | {fields: built}
    undeclared = [each for each, found in indexes.items() if not found.is_declared]
    if len(undeclared) > UNDECLARED_MAX:
        last_uses = {each: number for number, each in enumerate(usage.recent)}
        del indexes[min(undeclared, key=lambda each: last_uses.get(each, -1))]
        usage.recent = {each: None for each in usage.recent if each in indexes}
    rows.indexes = indexes
