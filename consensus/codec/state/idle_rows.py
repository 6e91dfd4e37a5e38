"""Closes the rows that a running migration no longer refers to, so that they need little memory.

No result may show that a row was closed. So a row is *idle*, and is closed, only if:

1. Nothing but its table refers to the row or to a mutable object inside it. The row then cannot
   change, and the program cannot compare it with the object that the table returns next.
2. Its text decodes to an indistinguishable object. A text can omit something, such as the value of
   a cached property or the order of attributes. So one row is tested for each path in the rows.

Counts of references may differ between members, and decide only how much memory is used.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from consensus.codec.corrections import release_of_values
from consensus.codec.current import TableUser
from consensus.codec.state.outlines import Outline, Path
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import Table
from consensus.codec.table.rows import SEPARATOR, Rows
from consensus.codec.table.rowtree import Order
from consensus.codec.values import ValueCodec
from consensus.runtime import fast_paths
from consensus.runtime.behaviours import SHARED_OBJECTS_IN_ROWS

OPENED_MAX: Final = fast_paths.limit(250, large=2)
"""The idle rows are closed whenever the migration has opened so many further rows."""
PATHS_MAX: Final = 4096

_KEY: Final = 0
_ROW: Final = 1
"""The places in a pair of key and row."""


class IdleRows:
    """The open rows of one running command.

    Attributes:
        closed: the number of rows that were closed. Any thread can read it.
    """

    def __init__(self, running: TableUser) -> None:
        self._running = running
        self._codec: ValueCodec = running.row_codec()
        self._until_sweep = OPENED_MAX
        self._exact_paths: set[Path] = set()
        self.closed = 0

    @contextlib.contextmanager
    def closing(self) -> Iterator[None]:
        """Close idle rows while the block runs."""
        self._running.row_opened = self._count
        try:
            yield
        finally:
            self._running.row_opened = None

    def _count(self) -> None:
        self._until_sweep -= 1
        if self._until_sweep:  # below zero during a sweep, whose conversions may open rows
            return
        tables = list(self._running.tables.tables)
        for table in tables:
            with contextlib.suppress(Exception):  # the rows stay open, and the error comes later
                self._sweep(table)
        # The next sweep examines the remaining rows again, and the total work must stay linear.
        remaining = len(tables) + sum(len(table._open) for table in tables)
        self._until_sweep = max(OPENED_MAX, remaining)

    def _sweep(self, table: Table[Any, Any]) -> None:
        table._overlay = None  # it refers to rows. The next lookup creates a new overlay
        table._codec = table._codec or self._codec
        idle = self._idle(table, list(table._open), _ROW)
        # A loop gets the key's object until the row is written.
        new = [order for order in idle if not rowtree.find(table._rows.tree, order)]
        closing = set(idle).difference(new).union(self._idle(table, new, _KEY))
        opened = table._open  # it is not changed, because a caller may be iterating over it
        table._rows = _with_rows(table, [order for order in idle if order in closing])
        table._open = {order: pair for order, pair in opened.items() if order not in closing}
        self.closed += len(closing)

    def _idle(self, table: Table[Any, Any], orders: list[Order], place: int) -> list[Order]:
        """Return those of some open pairs whose key or row is idle."""
        outline = Outline([table._open[order][place] for order in orders], self._codec)
        excluded = outline.excluded
        if len(self._exact_paths) > PATHS_MAX:
            self._exact_paths.clear()
        for path, numbers in outline.paths.items():
            if path in self._exact_paths or excluded.issuperset(numbers):
                continue
            sample = max(set(numbers) - excluded)
            if not self._is_exact(table, orders[sample], place):
                excluded.update(numbers)
        return [order for number, order in enumerate(orders) if number not in excluded]

    def _is_exact(self, table: Table[Any, Any], order: Order, place: int) -> bool:
        """Return whether the text of a key or row decodes to an indistinguishable value."""
        text = rowtree.find(_with_rows(table, [order]).tree, order) or ""
        present = Outline([table._open[order][place]], self._codec)
        decoded = Outline([self._codec.loads(text.split(SEPARATOR)[place])], self._codec)
        if present.excluded or decoded.excluded:
            return False
        if present.paths.keys() != decoded.paths.keys() or present.contents != decoded.contents:
            return False
        self._exact_paths.update(present.paths)
        return True


def _with_rows(table: Table[Any, Any], orders: list[Order]) -> Rows:
    """Return the content of a table with the present texts of some open rows."""
    codec: Any = table._codec
    pairs = {order: table._open[order] for order in orders}
    return table._rows.with_rows(
        pairs, codec, SHARED_OBJECTS_IN_ROWS.applies_in(release_of_values())
    )
