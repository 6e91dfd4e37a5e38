"""How much of the requested load and faults a run achieved."""

from __future__ import annotations

from typing import Final

import attrs

from chaos.history.format import LOST_ANSWERS, RELEASE_RESTART, History, Outcome

MIN_SHARE: Final = 0.25
"""Default of ``chaos run --min-share``."""


@attrs.frozen(slots=True)
class Achieved:
    """A number of operations or faults, and how many were requested."""

    count: int
    requested: int

    @property
    def share(self) -> float:
        return self.count / self.requested if self.requested else 1.0


def achieved_faults(history: History) -> Achieved:
    """Compare the started faults with the plan."""
    unplanned = (LOST_ANSWERS, RELEASE_RESTART)
    started = sum(
        fault.phase == "start" and fault.kind not in unplanned for fault in history.faults
    )
    return Achieved(started, len(history.header.get("plan", {}).get("fault", ())))


def achieved_load(history: History) -> Achieved:
    """Compare the successful operations with the requested rate.

    Nothing is required for the time of a fault, because a correct cluster may not serve then.
    """
    applies = history.header.get("floor", {}).get("rate_applies", True)
    rate = history.header.get("load", {}).get("rate", 0) if applies else 0
    succeeded = sum(operation.outcome is Outcome.OK for operation in history.operations)
    return Achieved(succeeded, round(rate * _seconds_without_faults(history)))


def _seconds_without_faults(history: History) -> float:
    since = min((operation.start for operation in history.operations), default=0)
    end = since + int(history.header.get("seconds", 0) * 1e9)
    active: set[int] = set()
    total_ns = 0
    for fault in history.faults:
        now = min(max(fault.t, since), end)
        if not active:
            total_ns += now - since
        since = now
        if fault.phase == "start":
            active.add(fault.number)
        elif fault.phase == "end":
            active.discard(fault.number)
    return (total_ns + (0 if active else end - since)) / 1e9
