"""A replicated counter."""

from __future__ import annotations

from typing import Any, Final

from consensus import Refused, command, query
from statemachines.checks import check_integer
from statemachines.rows import Rows, RowsMachine

COUNT_MAX: Final = 2**63 - 1
"""The count is between ``-COUNT_MAX`` and ``COUNT_MAX``."""


class Counter(RowsMachine):
    """A replicated counter.

    ::

        counter = replica.replicate(Counter())
        with replica:
            ticket = counter.add(amount=1)
            counter.read()  # 1

    Guarantees: all operations are linearizable, and no addition is lost. If every ``add`` adds 1,
    each call returns a different value.
    """

    def reset(self) -> None:
        self._count = 0

    @command
    def add(self, amount: int = 1) -> int:
        """Add ``amount``, which may be negative, and return the new count.

        Raises ``Refused`` if the count would be out of range.
        """
        check_integer("amount", amount, -COUNT_MAX, COUNT_MAX)
        total = self._count + amount
        if abs(total) > COUNT_MAX:
            raise Refused(f"{self._count} + {amount} leaves the range of ±{COUNT_MAX}")
        self._count = total
        return total

    @query
    def read(self) -> int:
        """Return the count."""
        return self._count

    def dump(self) -> Rows:
        return Rows.of(self._count, {})

    def load_head(self, head: Any) -> None:
        self._count = head

    def load_row(self, key: Any, row: Any) -> None:
        """Not used, because a counter has no rows."""
