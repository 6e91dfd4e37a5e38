"""Finds the rows to which migrations have given a class that their table does not declare.

Annotations are not enforced, so a working program may always have stored such rows. Only a row
whose class has changed counts, and only the result of the last pending migration.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import Final, NamedTuple

from consensus.codec.kinds.models import only_validates
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import Table, encoded_rows
from consensus.codec.table.rows import Rows
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.state.attributes import attributes_of
from consensus.machines.state.row_types import row_types_of
from consensus.runtime.annotations import type_text

REMEDY: Final = "Correct the migration or the table's annotation"
_BATCH_ROWS: Final = 1000


class Content(NamedTuple):
    """The rows of a table at one time. Several attributes can refer to the same table."""

    table_id: int
    rows: Rows


Contents = Mapping[tuple[MethodAdapter, str], Content]
"""By machine and attribute."""


def contents_of(adapters: Iterable[MethodAdapter]) -> Contents:
    """Return the tables in the attributes of some machines. Call it between two commands."""
    contents = {}
    for adapter in adapters:
        for name, value in attributes_of(adapter.machine).items():
            if type(value) is Table:
                with contextlib.suppress(Exception):  # the trial reports an unstorable state
                    rows = encoded_rows(value, adapter.table.codec.for_rows())
                    contents[adapter, name] = Content(id(value), rows)
    return contents


def wrong_row_types(before: Contents, after: Contents) -> Iterator[str]:
    """Describe each table that has such rows, without quoting them. Any thread can call it."""
    for (adapter, name), (_, rows) in after.items():
        declared = row_types_of(type(adapter.machine)).by_attribute.get(name)
        old = before[adapter, name].rows if (adapter, name) in before else Rows()
        if declared is None or rows.digest == old.digest:
            continue
        wrong = {it for it in _classes_in(adapter, rows) if not declared.allows(it, only_validates)}
        if wrong and (counts := _changed_rows(adapter, before, old, rows, wrong)):
            found = " and ".join(f"{count:,} of type {kind}" for kind, count in counts.items())
            yield (
                f"{type(adapter.machine).__name__}.{name} declares rows of type "
                f"{type_text(declared.hints[0])}, but after the migrations it has {found}"
            )


def _changed_rows(
    adapter: MethodAdapter, before: Contents, old: Rows, new: Rows, wrong: set[type]
) -> Counter[str]:
    """Count the rows that have become instances of the ``wrong`` classes, by class name."""
    class_of = adapter.table.codec.for_rows().fields.class_of
    # A row with a new key may have been moved from any table of the machine.
    tables = [content.rows for (owner, _), content in before.items() if owner is adapter]
    earlier = {kind for rows in tables for kind in _classes_in(adapter, rows)}
    counts = Counter[str]()
    for order, text in rowtree.items(new.tree):
        if (kind := class_of(text)) in wrong:
            old_text = rowtree.find(old.tree, order)
            if not (class_of(old_text) is kind if old_text else kind in earlier):
                counts[kind.__name__] += 1
    return counts


def _classes_in(adapter: MethodAdapter, rows: Rows) -> set[type]:
    reader, classes = adapter.table.codec.for_rows().fields, set[type]()
    texts = (text for _, text in rowtree.items(rows.tree))
    while batch := list(islice(texts, _BATCH_ROWS)):
        classes.update(reader.count_classes(batch))
    return classes
