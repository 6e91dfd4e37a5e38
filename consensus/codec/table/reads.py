"""What a query has read of its tables, so that its watch can sleep until that changes."""

from __future__ import annotations

from typing import Final, NamedTuple

from consensus.codec.current import CURRENT
from consensus.codec.table.keys import HIGHEST, LOWEST
from consensus.codec.table.parts import Entry, Fields
from consensus.codec.table.rowtree import Order

READS_MAX: Final = 1000
"""A query that reads more keys and ranges than this counts as reading its tables completely."""


class ViewRead(NamedTuple):
    """A range of entries: ``with_rows``, or only which of them exist."""

    first: Entry
    end: Entry
    fields: Fields
    with_rows: bool


Read = tuple[Order, Order | None] | ViewRead | None
"""A range of keys, one key with None, a range of entries, or None for the size."""
EVERYTHING: Final = (LOWEST, HIGHEST)


def note_read(table: object, read: Read) -> None:
    """Tell the query of a watch what it has read."""
    if (running := CURRENT.get()) is not None and running.reads is not None:
        reads = running.reads.setdefault(id(table), set())
        reads.add(read if len(reads) < READS_MAX else EVERYTHING)
