"""Names the commands and queries that take long, in the log and for the metrics."""

from __future__ import annotations

import math
import time
from collections import Counter
from typing import Final

from consensus.machines.signatures.signatures import Method
from consensus.runtime.logs import get_logger

log = get_logger("consensus.methods")

SLOW_CALL_S: Final = 0.5
LOG_INTERVAL_S: Final = 10.0
"""The shortest time between two log lines about one method."""


class SlowCalls:
    """The calls of one machine that took more than ``SLOW_CALL_S``. Any thread may add one."""

    def __init__(self, machine: str) -> None:
        self._machine = machine
        self.counts: Counter[tuple[str, str]] = Counter()
        """By the kind of the method, "command" or "query", and its name."""
        self._logged_s: dict[str, float] = {}

    def add(self, method: Method, seconds: float) -> None:
        """Count a slow call, and log it without its arguments."""
        self.counts[method.mark.kind, method.name] += 1
        now_s = time.monotonic()
        if now_s >= self._logged_s.get(method.name, -math.inf) + LOG_INTERVAL_S:
            self._logged_s[method.name] = now_s
            log.warning(
                f"a {method.mark.kind} was slow",
                call=f"{self._machine}.{method.name}",
                seconds=round(seconds, 3),
            )
