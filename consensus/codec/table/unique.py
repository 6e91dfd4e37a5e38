"""Finds the rows of a table that violate a unique constraint.

A *constraint* is a tuple of fields. A row's *value* is its index entry for these fields without the
key, so two rows are duplicates if ``where`` cannot tell them apart. A value with None is exempt.

An assignment is checked immediately, but must not examine all open rows as a lookup does: an import
that holds its rows in a list would take quadratic time. So only two kinds of rows are *candidates*
for a conflict: those that the index has under the value, and those that the command has
assigned with it. A candidate counts only if it still has the value. That misses a row
which was changed in place to the value, so the end of the command checks each open row in the
index.

A verdict depends only on the rows. If the index is missing, it is built here.

A table can hold duplicates from before its constraint applied. Rows that keep such a value do not
fail a command, or no command could even read them.
"""

from __future__ import annotations

from itertools import compress, tee
from operator import eq, itemgetter
from typing import Any, Final

from consensus.codec.table import checks, index, parts, rowtree
from consensus.codec.table.keys import HIGHEST
from consensus.codec.table.parts import NONE, PART_SIZE, Entry, Fields
from consensus.codec.table.present import stored_index
from consensus.codec.table.probes import value_in
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rows import RowCodec, Rows
from consensus.codec.table.rowtree import Order
from consensus.codec.table.selection import Selection
from consensus.codec.table.source import Source, reader_of
from consensus.errors import UniqueViolation
from consensus.statemachine import run_steps

Constraints = tuple[Fields, ...]

_without_key: Final = itemgetter(slice(-PART_SIZE))


def names_of(fields: Fields) -> tuple[str, ...]:
    """Return the fields of a constraint as a program declares them."""
    return tuple(map(".".join, fields))


def check_assignment(table: Source, name: str, fields: Fields, order: Order, row: Any) -> None:
    """Raise unless ``row`` can be assigned to the key ``order``. ``name`` is for the message."""
    reader = reader_of(table)
    known = reader and reader.entries_of((fields,), order, row)
    value = known[0][:-PART_SIZE] if known else _value_of(row, fields)
    if not _is_comparable(value, name, fields):
        return
    entries = rowtree.keys_between(stored_index(table, fields).tree, value, value + HIGHEST)
    stored = [*map(parts.last_order, entries)]
    assigned = table._assigned.get((fields, value), ())
    for other in (*stored, *assigned):
        if other == order or (order in stored and other in stored):
            continue
        if opened := table._open.get(other):
            if _value_of(opened[1], fields) == value:
                raise _violation(name, fields)
        elif other in stored:
            raise _violation(name, fields)
    # The earlier candidates have lost the value, but the undo of an inner command could return it.
    savepoint = table._writer and table._writer.savepoint
    table._assigned[fields, value] = (
        {order, *assigned} if savepoint and savepoint.tables else {order}
    )


def check_open_rows(table: Source, name: str, fields: Fields) -> None:
    """Raise if the running command has left a duplicate. Its rows must have been encoded."""
    tree, reader, indexes = stored_index(table, fields).tree, reader_of(table), (fields,)
    has_none = False
    for order, (_, row) in table._open.items():
        if known := reader.entries_of(indexes, order, row):
            value = known[0][:-PART_SIZE]
        else:
            value = _stored_value(table, table._rows, order, fields)
        ranks = value[::PART_SIZE]
        if Rank.NONE in ranks:
            has_none = True
            continue
        is_repeated = len(rowtree.keys_between(tree, value, value + HIGHEST)) > 1
        is_invalid = is_repeated or Rank.UNORDERED in ranks
        if is_invalid and value != _stored_value(table, table._before, order, fields):
            raise _error(value, name, fields)
    if has_none:
        check_names(table, fields)


def check_names(table: Source, fields: Fields) -> None:
    """Raise ``TypeError`` for a misspelled field, which would be None and so exempt each row."""
    checks.begin(table, Selection(dict.fromkeys(fields, NONE)), is_grouped=False)


def check_all_rows(rows: Rows, name: str, fields: Fields, codec: RowCodec) -> None:
    """Raise if any encoded rows violate a constraint. Any thread can call it."""
    found = rows.indexes.get(fields)
    if found is None:
        built = run_steps(index.build_steps(rows.tree, {fields: index.Index()}, codec.fields))
        found = built[fields]
    # Equal values are adjacent. These iterators compare them without running Python code.
    entries = map(itemgetter(0), rowtree.items(found.tree))
    values, earlier, later = tee(map(_without_key, entries), 3)
    next(later, None)
    for value in compress(values, map(eq, earlier, later)):
        if _is_comparable(value, name, fields):
            raise _violation(name, fields)
    kinds = {kind for each in found.kinds for kind in each}
    if Rank.UNORDERED in kinds or not all(isinstance(kind, int | str) for kind in kinds):
        for entry, _ in rowtree.items(found.tree):
            _is_comparable(entry[:-PART_SIZE], name, fields)


def _value_of(row: Any, fields: Fields) -> Entry:
    value: Entry = ()
    for path in fields:
        value += parts.field_part(value_in(row, path))
    return parts.collapsed(value)


def _stored_value(table: Source, rows: Rows, order: Order, fields: Fields) -> Entry:
    """Return the value of a row in one version of a table, or () if it has no such row."""
    if not (text := rowtree.find(rows.tree, order)):
        return ()
    (entry,) = reader_of(table).entries((fields,), order, text)
    return parts.collapsed(entry)[:-PART_SIZE]


def _is_comparable(value: Entry, name: str, fields: Fields) -> bool:
    """Return False for an exempt value, and raise ``TypeError`` for one that has no order."""
    ranks = value[::PART_SIZE]
    if Rank.NONE in ranks:
        return False
    if Rank.UNORDERED in ranks:
        raise _error(value, name, fields)
    return True


def _error(value: Entry, name: str, fields: Fields) -> Exception:
    if Rank.UNORDERED not in value[::PART_SIZE]:
        return _violation(name, fields)
    return TypeError(
        f"{' and '.join(names_of(fields))} of {name} must be unique, but a row has a value there "
        "that cannot be compared, such as a list. Use a type that a key can have"
    )


def _violation(name: str, fields: Fields) -> UniqueViolation:
    """The message is replicated state and can be logged. Never change it, or quote a value."""
    names = names_of(fields)
    return UniqueViolation(f"two rows of {name} would have the same {' and '.join(names)}", names)
