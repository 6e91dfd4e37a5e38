"""Tracks the calls that a member has rejected, and which commands it may shed as a result.

A command that misses its timeout in the queue shows that the queue is too long for that timeout.
It says nothing about callers that wait longer, so their commands are not shed because of it.
"""

from __future__ import annotations

import math
from collections import deque
from time import monotonic
from typing import Final

from consensus.problems import Code, Problem, advised
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

SHEDDING_S: Final = 2.0
"""After a command has missed its timeout, a member sheds late commands for this long."""
SIMILAR: Final = 1.25
"""Timeouts within this factor count as equal, because a call uses some time on its way here."""
REPORTED_S: Final = 10.0
"""After a rejection, the member's status has the warning ``overloaded`` for this long."""
LOG_INTERVAL_S: Final = 60.0
CANCELLED_MAX: Final = 16
"""Cancellations of waiting commands are *frequent* if there are more within ``SHEDDING_S``."""


class Overload:
    """The calls that one member has rejected. Times are those of ``monotonic``."""

    def __init__(self) -> None:
        self.rejected = {"command": 0, "query": 0}
        self._sheds_until_s = -math.inf
        self._missed_timeout_s = 0.0
        """The longest timeout that a command has missed since the shedding began."""
        self._rejected_s: dict[str, float] = {}
        self._logged_s = -math.inf
        self._cancelled_s = deque([-math.inf], maxlen=CANCELLED_MAX)
        self._frequent_since_s = math.inf

    def note_rejection(self, kind: str = "command") -> None:
        """Count a command or query that the member has not run, because it had too many."""
        self.rejected[kind] += 1
        self._rejected_s[kind] = now_s = monotonic()
        if now_s > self._logged_s + LOG_INTERVAL_S:
            self._logged_s = now_s
            log.warning(_problem(kind).text, code=Code.OVERLOADED.value)

    def note_missed(self, timeout_s: float) -> None:
        """Start or prolong the shedding, because the queue was too long for this timeout."""
        now_s = monotonic()
        longest_s = self._missed_timeout_s if now_s < self._sheds_until_s else 0.0
        if SIMILAR * timeout_s >= longest_s:
            self._missed_timeout_s = max(longest_s, timeout_s)
            self._sheds_until_s = now_s + SHEDDING_S

    def shed_timeout_s(self) -> float:
        """Return the longest timeout of the commands that may be shed now; 0 if none may be."""
        return SIMILAR * self._missed_timeout_s if monotonic() < self._sheds_until_s else 0.0

    def note_cancellation(self, timeout_s: float) -> None:
        """Record that a caller has given up on a waiting command, which had this timeout.

        Callers may cancel instead of passing a timeout, so cancellations count as overload if they
        stay frequent for ``SHEDDING_S``. One cancelled import does not, however large it is.
        """
        now_s, oldest_s = monotonic(), self._cancelled_s[0]
        if now_s >= oldest_s + SHEDDING_S:
            self._frequent_since_s = now_s
        elif oldest_s > self._frequent_since_s + SHEDDING_S:
            self.note_rejection()
            self.note_missed(timeout_s)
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
