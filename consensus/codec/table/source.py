"""Gives lookups access to a table's internals, and reads the fields of single rows.

An *open* row, which a command has decoded and may have modified, is read from its object. Any other
row is read from its *text*, the serialized key and row. ``order`` is the sort key that identifies a
row in the table.
"""

from __future__ import annotations

from collections import Counter
from itertools import chain
from typing import Any, Protocol

import attrs

from consensus.codec.current import CURRENT
from consensus.codec.table import rowtree
from consensus.codec.table.index import TextReader
from consensus.codec.table.overlay import Overlay
from consensus.codec.table.parts import (
    Entry,
    FieldPath,
    Fields,
    collapsed,
    field_part,
    part_of,
    value_part,
)
from consensus.codec.table.probes import value_in
from consensus.codec.table.rows import SEPARATOR, RowCodec, Rows
from consensus.codec.table.rowtree import Order, Tree


@attrs.define(eq=False)
class LookupUsage:
    """Statistics and caches for lookups. They differ between members, and affect only speed."""

    recent: dict[Fields, None] = attrs.Factory(dict)
    """The fields of the automatic indexes, from the least to the most recently used."""
    filtered: Counter[Fields] = attrs.Factory(Counter)
    """For each missing index, how many rows lookups have had to filter without it."""
    doubtful: set[FieldPath] = attrs.Factory(set)
    """Fields that have caused a warning, and that are accepted whichever rows the table has."""
    counted: Tree = rowtree.EMPTY
    classes: Counter[type] = attrs.Factory(Counter)
    """The number of texts in ``counted`` for each class of rows."""


class Source(Protocol):
    """The part of ``Table`` that its views use."""

    _rows: Rows
    _before: Rows
    _open: dict[Order, tuple[Any, Any]]
    _overlay: Overlay | None
    _codec: RowCodec | None
    _writer: Any
    _usage: Any
    _assigned: dict[tuple[Fields, Entry], set[Order]]

    def _use(self, what: Any, *, is_range: bool = False) -> bool: ...
    def _row(self, key: Any, order: Order, text: str, opens: bool) -> Any: ...


def usage_of(table: Source) -> LookupUsage:
    """Return a table's ``LookupUsage``, creating it on first use."""
    usage: LookupUsage = table._usage or LookupUsage()
    table._usage = usage
    return usage


def reader_of(table: Source) -> Any:
    """Return the ``TextReader``. It is None only for a table that has no texts and no machine."""
    if table._codec is not None:
        return table._codec.fields
    running = CURRENT.get()
    return running and running.row_codec().fields


def text_of(table: Source, order: Order) -> str:
    """Return the text of a key and its row; "" if the row has none."""
    return rowtree.find(table._rows.tree, order) or ""


def key_of(table: Source, order: Order, text: str) -> Any:
    """Return a row's key as it was stored, which may be 1.0 although the caller asked for 1."""
    codec: Any = table._codec
    if text:
        return codec.loads(text.partition(SEPARATOR)[0])
    key, _ = table._open[order]
    return key


def value_of(table: Source, order: Order, path: FieldPath) -> Any:
    """Return the value of a row's field. An unsortable value may be replaced by a placeholder."""
    if opened := table._open.get(order):
        _, row = opened
        return value_in(row, path)
    return reader_of(table).value(text_of(table, order), path)


def entry_of(table: Source, order: Order, fields: Fields) -> Entry:
    """Return the entry that a row would have in an index."""
    if order in table._open:
        found = [field_part(value_of(table, order, path), path) for path in fields]
        return (*chain.from_iterable(found), *part_of(order))
    reader: TextReader = reader_of(table)
    (entry,) = reader.entries([fields], order, text_of(table, order))
    return entry


def position_of(table: Source, order: Order, ordered: Fields) -> Entry:
    """Return where a row sorts in a view: the sort keys of the fields ``ordered``, and of its key.

    It is read from the row, because an index can have 1 on one member and 1.0 on another.
    """
    found = [field_part(value_of(table, order, path), path) for path in ordered]
    found.append(value_part(key_of(table, order, text_of(table, order))))
    return collapsed(tuple(chain.from_iterable(found)))
