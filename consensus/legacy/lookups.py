"""Runs ``where`` and ``order_by`` by the rules from before the behaviour ``CHECKED_LOOKUPS``.

The old rules differ from the current ones as follows:

- ``where(tags="red")`` does not find a row whose ``tags`` is the list ``["red"]``.
- A field that a row only gets from its ordinary class, such as ``status = "open"`` in the class
  body, reads as None.
- ``orders.where(email="a@b.c")`` is accepted although orders have no ``email``, if another class of
  the state machine, such as ``Customer``, declares one.
- A lookup always uses an index on its own fields, and never filters the rows of another index.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from consensus.codec.plain import SCALARS
from consensus.codec.table import rowtree
from consensus.codec.table.checks import wrong_kind
from consensus.codec.table.index import TextReader
from consensus.codec.table.parts import NONE, FieldPath, kind_of
from consensus.codec.table.present import find_index, indexed_fields, note_use, present_index
from consensus.codec.table.probes import (
    Access,
    access_of,
    declares,
    has_declarations,
    probe_of,
)
from consensus.codec.table.ranks import Rank
from consensus.codec.table.rows import SEPARATOR
from consensus.codec.table.selection import Found, Selection
from consensus.codec.table.source import Source, reader_of

_ROWS_SEARCHED: Final = 100


def find_unchecked(table: Source, selection: Selection, *, only_counts: bool) -> Found:
    """Return the rows of a lookup by fields, or raise ``TypeError`` if the lookup is invalid."""
    equal, ordered = selection.equal, selection.ordered
    fields = find_index(
        indexed_fields(table, selection.fields[0]), equal, ordered, only_counts=only_counts
    )
    fields = fields or selection.fields
    index = present_index(table, fields)
    note_use(table, fields, index)
    wanted_parts = [*equal.values(), selection.limit, *[NONE] * len(ordered)]
    for path, part in zip(selection.fields, wanted_parts, strict=False):
        present = index.kinds_at(fields.index(path)) - {Rank.NONE}
        if not present:
            _check_names(table, path)
        elif part != NONE and kind_of(part) not in present:
            raise wrong_kind(path, kind_of(part), present)
    return Found(selection, index.tree, selection.prefix(fields[: len(equal)]))


def _check_names(table: Source, path: FieldPath) -> None:
    """Raise ``TypeError`` if the field ``path``, which is None in all rows, seems misspelled.

    For example, ``("customer", "nmae")`` is rejected if the customer in one of the first rows
    cannot have a field ``nmae``, and no class of the state machine declares one.
    """
    reader: TextReader | None = reader_of(table)
    if reader and all(map(reader.is_declared, path)):
        return
    for order, text in islice(rowtree.items(table._rows.tree), _ROWS_SEARCHED):
        if order in table._open:
            _, value = table._open[order]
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
            value = probe_of(value, name, with_defaults=False)()
        else:
            return


def _lacks(holder: Any, name: str) -> bool:
    """Return whether ``holder``, a row or a value in one, cannot have a field called ``name``.

    For example, a number has no fields, a dataclass has no undeclared ones, and a property or
    method is not a field. A dictionary can have any field.
    """
    kind: type = type(holder)
    if isinstance(holder, dict) or declares(kind, name) or name in getattr(holder, "__dict__", ()):
        return False
    if kind in SCALARS or has_declarations(kind):
        return True
    if access_of(kind, name, with_defaults=False) is Access.OWN:
        return hasattr(getattr(kind, name, None), "__get__")  # a property or method
    return access_of(kind, name, with_defaults=False) is Access.NEVER
