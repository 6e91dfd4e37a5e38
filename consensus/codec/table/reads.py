"""Records what a watched query reads from tables, so that it is rerun only when that changes."""

from __future__ import annotations

from typing import Final, NamedTuple

from consensus.codec.current import CURRENT
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.parts import Entry, Fields
from consensus.codec.table.rowtree import Order

READS_MAX: Final = 1000
"""A query that reads more keys and ranges than this counts as reading its tables completely."""


class ViewRead(NamedTuple):
    """A range of the index on ``fields`` that a query has read.

    Without ``with_rows``, the query depends only on which rows are in the range, as a count does.
    """

    first: Entry
    end: Entry
    fields: Fields
    with_rows: bool


Read = tuple[Order, Order | None] | ViewRead | None
"""A range of keys, a single key paired with None, a range of an index, or None for the length."""
EVERYTHING: Final = (LOWEST, HIGHEST)


def note_read(table: object, read: Read) -> None:
    """Record a read of a table, if the running call is a watched query."""
    if (running := CURRENT.get()) is not None and running.reads is not None:
        reads = running.reads.setdefault(id(table), set())
        reads.add(read if len(reads) < READS_MAX else EVERYTHING)
