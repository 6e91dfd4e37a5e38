"""Tracks whether a member is overloaded, which means that it has recently rejected a call."""

from __future__ import annotations

import math
from collections import deque
from time import monotonic
from typing import Final

from consensus.problems import Code, Problem, advised
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

SHEDDING_S: Final = 2.0
"""After rejecting a command, a member sheds late commands for this long."""
REPORTED_S: Final = 10.0
"""After a rejection, the member's status has the warning ``overloaded`` for this long."""
LOG_INTERVAL_S: Final = 60.0
CANCELLED_MAX: Final = 16
"""More cancellations of waiting commands within ``SHEDDING_S`` count as rejections."""


class Overload:
    """The calls that one member has rejected. Times are those of ``monotonic``."""

    def __init__(self) -> None:
        self.rejected = {"command": 0, "query": 0}
        self.sheds_until_s = -math.inf
        self._rejected_s: dict[str, float] = {}
        self._logged_s = -math.inf
        self._cancelled_s = deque([-math.inf], maxlen=CANCELLED_MAX)

    def note_rejection(self, kind: str = "command") -> None:
        """Count a command or query that the member has not run, because it had too many."""
        self.rejected[kind] += 1
        self._rejected_s[kind] = now_s = monotonic()
        if kind == "command":
            self.sheds_until_s = now_s + SHEDDING_S
        if now_s > self._logged_s + LOG_INTERVAL_S:
            self._logged_s = now_s
            log.warning(_problem(kind).text, code=Code.OVERLOADED.value)

    def note_cancellation(self) -> None:
        """Record that a caller has given up on a waiting command.

        Callers may cancel instead of passing a timeout, so frequent cancellations count as
        overload.
        """
        now_s = monotonic()
        if now_s < self._cancelled_s[0] + SHEDDING_S:
            self.note_rejection()
        self._cancelled_s.append(now_s)

    def problems(self) -> list[Problem]:
        """Return the warning for the member's status, if it is due."""
        since_s = monotonic() - REPORTED_S
        kinds = [kind for kind in self.rejected if self._rejected_s.get(kind, since_s) > since_s]
        return [_problem(kinds[0])] if kinds else []


def _problem(kind: str) -> Problem:
    calls = "commands" if kind == "command" else "queries"
    cause = f"{calls} arrive faster than this member can run them, so it rejects some"
    return advised(Code.OVERLOADED, cause)
