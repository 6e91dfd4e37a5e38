"""Finds or builds the index for a lookup, and refuses a lookup that is a mistake."""

from __future__ import annotations

import sys
import time
from collections.abc import Collection
from itertools import islice
from typing import Any, Final, Protocol

from consensus.codec.current import CURRENT
from consensus.codec.plain import SCALARS
from consensus.codec.table import index, rowtree
from consensus.codec.table.index import Index, TextReader
from consensus.codec.table.overlay import Overlay
from consensus.codec.table.parts import FieldPath, Fields, Kind, describe_kind
from consensus.codec.table.probes import Access, access_of, declares, has_declarations, probe_of
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rows import SEPARATOR, RowCodec, Rows
from consensus.codec.table.rowtree import Order
from consensus.runtime.logs import get_logger
from consensus.statemachine import Steps, run_steps

log = get_logger("consensus.methods")

UNDECLARED_MAX: Final = 8
"""For one table. A further index that is not declared replaces the oldest of these."""
_ROWS_SEARCHED: Final = 100


class Source(Protocol):
    """The part of ``Table`` that its views use."""

    _rows: Rows
    _before: Rows
    _open: dict[Order, tuple[Any, Any]]
    _overlay: Overlay | None
    _codec: RowCodec | None
    _writer: Any

    def _use(self, what: Any, *, is_range: bool = False) -> bool: ...
    def _row(self, key: Any, order: Order, text: str, opens: bool) -> Any: ...


def reader_of(table: Source) -> Any:
    """Return the ``TextReader``. It is None only for a table that has no texts and no machine."""
    if table._codec is not None:
        return table._codec.fields
    running = CURRENT.get()
    return running and running.row_codec().fields


def find_index(
    candidates: Collection[Fields], equal: Collection[FieldPath], ordered: Fields, *, counts: bool
) -> Fields | None:
    """Return the fields of an index for a lookup. Further fields do no harm if it only counts."""
    size = len(equal) + len(ordered)
    for fields in candidates:
        has_size = len(fields) == size or (counts and len(fields) > size)
        if (
            has_size
            and fields[len(equal) : size] == ordered
            and {*fields[: len(equal)]} == {*equal}
        ):
            return fields
    return None


def present_index(table: Source, fields: Fields) -> Index:
    """Return an index with the present values of all rows."""
    overlay = table._overlay
    if overlay is None and not table._open:
        return _stored_index(table, fields)
    if overlay is None or fields not in overlay.indexes:
        wanted = [*overlay.indexes, fields] if overlay else [fields]
        indexes = {each: _stored_index(table, each) for each in wanted}
        overlay = table._overlay = Overlay(table._rows.tree, indexes, table._open, reader_of(table))
    overlay.update(table._rows.tree)
    return overlay.indexes[fields]


def declare_steps(table: Source, declared: Collection[Fields]) -> Steps[None]:
    """Build those of some indexes that a table lacks, in steps of a few milliseconds."""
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
        if error := _wrong_name(table, built):
            log.warning(f"a Table declares an index that no lookup can use: {error}")


def _wrong_name(table: Source, indexes: dict[Fields, Index]) -> str:
    """Return the error that each lookup with one of the indexes would raise, or ""."""
    try:
        for fields, built in indexes.items():
            for at, path in enumerate(fields):
                check_field(table, path, {each[at] for each in built.kinds}, Rank.NONE)
    except TypeError as error:
        return str(error)
    return ""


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
        _keep(before, fields, built[fields])
        running = CURRENT.get()
        if running is not None and not _wrong_name(table, built):
            running.note_index_build(table, fields, time.thread_time() - began_s)
    indexes = {fields: before.indexes[fields]}
    for order in rowtree.differing_keys(before.tree, rows.tree, sys.maxsize) or ():
        old, new = rowtree.find(before.tree, order), rowtree.find(rows.tree, order)
        indexes = index.changed(indexes, reader, order, old, new)
    _keep(rows, fields, indexes[fields])
    return indexes[fields]


def _keep(rows: Rows, fields: Fields, built: Index) -> None:
    indexes = rows.indexes | {fields: built}
    undeclared = [each for each, found in indexes.items() if not found.is_declared]
    if len(undeclared) > UNDECLARED_MAX:
        del indexes[undeclared[0]]
    rows.indexes = indexes


def check_field(table: Source, path: FieldPath, present: set[Kind], wanted: Kind) -> None:
    """Raise ``TypeError`` if a lookup would match nothing by mistake.

    Args:
        present: the kinds of the field's values in all rows.
        wanted: the kind of the argument. That of None fits all.
    """
    others = present - {Rank.NONE}
    if not others:
        check_names(table, path)
    elif wanted != Rank.NONE and wanted not in others:
        raise TypeError(
            f"the lookup has {describe_kind(wanted)} for {'.'.join(path)}, but no row of the Table "
            f"has one there; some have {min(map(describe_kind, others))}. Convert the value to "
            "the type of the field"
        )


def check_names(table: Source, path: FieldPath) -> None:
    """Raise ``TypeError`` if the first rows show that a path has a name that no class has."""
    reader: TextReader | None = reader_of(table)
    if reader and all(map(reader.is_declared, path)):
        return
    for order, text in islice(rowtree.items(table._rows.tree), _ROWS_SEARCHED):
        if order in table._open:
            value = table._open[order][1]
        else:
            assert table._codec is not None
            value = table._codec.loads(text.partition(SEPARATOR)[2])
        for name in path:
            if value is None:
                break
            if _lacks(value, name) and not (reader and reader.is_declared(name)):
                raise TypeError(
                    f"{type(value).__name__} has no field {name!r}, nor has any other class. "
                    "A property is not a field, and a renamed field has only its new name"
                )
            value = probe_of(value, name)()
        else:
            return


def _lacks(holder: Any, name: str) -> bool:
    """Return whether instances like this one never have a field."""
    kind: type = type(holder)
    if isinstance(holder, dict) or declares(kind, name) or name in getattr(holder, "__dict__", ()):
        return False
    if kind in SCALARS or has_declarations(kind):
        return True
    if access_of(kind, name) is Access.OWN:
        return hasattr(getattr(kind, name, None), "__get__")  # a property or method
    return access_of(kind, name) is Access.NEVER
