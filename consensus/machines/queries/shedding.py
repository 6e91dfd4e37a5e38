"""Decides which queries an overloaded member skips, in memory and on disk.

Queries wait in order. If they arrive faster than they run, each one reaches the front of the queue
just before its deadline, so the member is always busy and no caller gets an answer. The rule:

1. A *loss* is a query that ran, and missed its deadline only because it had waited. Before a loss
   nothing is skipped.
2. For a while after a loss, a query of the same method is skipped if it has too little time left
   for a run like the lost one. The queue gets shorter by that time, so the queries that do run are
   answered, and so are cheaper ones of other methods.
3. The cost may depend on the arguments, so a query that has hardly waited always runs.
4. Only a loss prolongs the shedding. If skips did, callers whose wait is just below their timeout
   would keep it going forever. The price is one lost run in about ``HOLD_RUNS``.

A skipped query gets no answer, and fails at its deadline like any query that waited too long. An
earlier error would be retried by every client.
"""

from __future__ import annotations

import math
from collections.abc import Hashable
from typing import Any, Final

from consensus.errors import ReadFailed
from consensus.machines.queries.runner import QueryRunner

DELIVERY_S: Final = 0.05
"""The time for an answer to reach the event loop, and the inaccuracy of a deadline."""
WAITED_SHARE_MIN: Final = 0.2
"""The part of its timeout that a query must have waited to be skipped."""
HOLD_RUNS: Final = 20
HOLD_S_MIN: Final = 2.0
"""A loss counts for so many times the duration of its query, and at least for this time."""

SKIPPED: Final = ReadFailed("the query was skipped")
"""Marks the outcome of a skipped query on its way to the event loop. It is never raised."""


def method_of(queries: QueryRunner, request: Any) -> Hashable:
    """Return the key of a request for ``Shedding``: its machine and its method, if it has one."""
    try:
        return queries, queries.resolve(request)[0].name
    except Exception:  # running the query reports it
        return queries, None


class Shedding:
    """The recent losses of one queue of queries. Several threads may use it.

    All times are those of ``time.monotonic``: a query joined the queue at ``asked_s``, and its
    timeout ends at ``ends_s``.
    """

    def __init__(self) -> None:
        self.until_s = -math.inf
        """After this time ``skips`` is False, so the caller need not find a query's method."""
        self._losses: dict[Hashable, tuple[float, float]] = {}
        """For each method, the time that its queries need, and until when that applies."""

    def note_unanswered(
        self, method: Hashable, asked_s: float, ends_s: float, began_s: float, now_s: float
    ) -> None:
        """Note that the caller of a query has left while that query ran."""
        took_s = now_s - began_s
        if now_s > ends_s - DELIVERY_S and took_s < ends_s - asked_s - DELIVERY_S:
            until_s = now_s + max(HOLD_RUNS * took_s, HOLD_S_MIN)
            self._losses[method] = 2 * took_s + DELIVERY_S, until_s
            self.until_s = max(self.until_s, until_s)

    def skips(self, method: Hashable, asked_s: float, ends_s: float, now_s: float) -> bool:
        """Return whether the query at the front of the queue should not run."""
        needed_s, until_s = self._losses.get(method, (0.0, -math.inf))
        has_waited = now_s - asked_s > WAITED_SHARE_MIN * (ends_s - asked_s)
        return now_s < until_s and has_waited and ends_s - now_s < needed_s
