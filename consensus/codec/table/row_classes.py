"""Finds out which classes a table's rows have, for checking the field names in a lookup.

The answer decides whether a command fails, so it must not depend on which rows are *open* (decoded
for the running command).
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator
from itertools import islice
from operator import itemgetter
from typing import Final

from consensus.codec.table import rowtree
from consensus.codec.table.field_types import without_parameters
from consensus.codec.table.index import STEP_ROWS
from consensus.codec.table.rowtree import Order
from consensus.codec.table.source import Source, reader_of, text_of, usage_of

SAMPLE_ROWS: Final = 100


def sample(table: Source) -> Iterator[tuple[Order, str]]:
    """Return the first rows in key order, which are the same on every member."""
    return islice(rowtree.items(table._rows.tree), SAMPLE_ROWS)


def class_of_row(table: Source, order: Order, text: str) -> type:
    """Return the class of a row, usually without decoding the row."""
    if opened := table._open.get(order):
        _, row = opened
        return without_parameters(type(row))
    kind: type = reader_of(table).class_of(text)
    return kind


def all_classes(table: Source) -> set[type]:
    """Return the classes of all rows."""
    opened = {class_of_row(table, order, "") for order in table._open}
    if not any(index.record_start for index in table._rows.indexes.values()):
        return opened | _counted_classes(table)
    closed = (item for item in rowtree.items(table._rows.tree) if item[0] not in table._open)
    return opened | {class_of_row(table, *item) for item in islice(closed, 1)}


def _counted_classes(table: Source) -> set[type]:
    """Return the classes of the rows that are not open.

    The first call counts the classes of all serialized rows. Later calls update these counts from
    the rows that have changed since.
    """
    usage, tree, reader = usage_of(table), table._rows.tree, reader_of(table)
    if usage.counted is rowtree.EMPTY:
        usage.classes = Counter()
        texts = filter(None, map(itemgetter(1), rowtree.items(tree)))
        while batch := list(islice(texts, STEP_ROWS)):
            usage.classes.update(reader.count_classes(batch))
    else:
        for order in rowtree.differing_keys(usage.counted, tree, sys.maxsize) or ():
            if old := rowtree.find(usage.counted, order):
                usage.classes[reader.class_of(old)] -= 1
            if new := rowtree.find(tree, order):
                usage.classes[reader.class_of(new)] += 1
    usage.counted = tree
    outdated = (text_of(table, order) for order in table._open)
    closed = usage.classes - Counter(reader.class_of(text) for text in outdated if text)
    return set(closed)
