"""Closes the rows that a running migration no longer refers to, so that they need little memory.

No result may show that a row was closed. So a row is *idle*, and is closed, only if:

1. Nothing but its table refers to the row or to a mutable object inside it. The row then cannot
   change, and the program cannot compare it with the object that the table returns next.
2. Its text decodes to an indistinguishable object. That is tested for each shape of rows, because
   a text can omit something, such as the value of a cached property or the order of attributes.

Counts of references may differ between members, and decide only how much memory is used.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any, Final

from consensus.codec.corrections import release_of_values
from consensus.codec.current import TableUser
from consensus.codec.state.outlines import Outline, outline_of
from consensus.codec.table import rowtree
from consensus.codec.table.mapping import Table
from consensus.codec.table.ownership import are_private
from consensus.codec.table.rows import SEPARATOR
from consensus.codec.table.rowtree import Order
from consensus.codec.values import ValueCodec
from consensus.runtime.releases import RELEASE_0_4

FIRST_OPENED_MAX: Final = 10_000
"""Closing rows early costs time, so a migration with fewer rows keeps them open."""
OPENED_MAX: Final = 1000
"""After that, the idle rows are closed whenever the migration has opened so many further rows."""
SHAPES_MAX: Final = 4096
SHAPE_LENGTH_MAX: Final = 300


class IdleRows:
    """The open rows of one running command.

    Attributes:
        closed: the number of rows that were closed. Any thread can read it.
    """

    def __init__(self, running: TableUser) -> None:
        self._running = running
        self._codec: ValueCodec = running.row_codec()
        self._until_sweep = FIRST_OPENED_MAX
        self._exact_shapes: set[tuple[Any, ...]] = set()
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
            self._sweep(table)
        # The next sweep examines the remaining rows again, and the total work must stay linear.
        remaining = len(tables) + sum(len(table._open) for table in tables)
        self._until_sweep = max(OPENED_MAX, remaining)

    def _sweep(self, table: Table[Any, Any]) -> None:
        table._overlay = None  # it refers to rows. The next lookup creates a new overlay
        table._codec = table._codec or self._codec
        table._open = dict(table._open)  # a caller may be iterating over the former dictionary
        for order in list(table._open):
            with contextlib.suppress(Exception):  # the row stays open, and its error comes later
                self._close_if_idle(table, order)

    def _close_if_idle(self, table: Table[Any, Any], order: Order) -> None:
        outline = outline_of(table._open[order][1], self._codec)
        if outline is None or not are_private(outline.mutable):
            return
        codec: Any = table._codec
        shares = release_of_values() >= RELEASE_0_4
        rows = table._rows.with_rows({order: table._open[order]}, codec, shares)
        key_text, _, row_text = (rowtree.find(rows.tree, order) or "").partition(SEPARATOR)
        if not rowtree.find(table._rows.tree, order):  # a loop gets the key's object until now
            key_outline = outline_of(table._open[order][0], self._codec)
            if key_outline is None or not self._is_exact(key_outline, key_text):
                return
        if self._is_exact(outline, row_text):
            table._rows = rows
            del table._open[order]
            self.closed += 1

    def _is_exact(self, outline: Outline, text: str) -> bool:
        """Return whether the text of a value decodes to an indistinguishable value."""
        if outline.shape in self._exact_shapes:
            return True
        decoded = outline_of(self._codec.loads(text), self._codec)
        if decoded is None or decoded.shape != outline.shape or decoded.leaves != outline.leaves:
            return False
        if len(self._exact_shapes) < SHAPES_MAX and len(outline.shape) <= SHAPE_LENGTH_MAX:
            self._exact_shapes.add(outline.shape)
        return True
