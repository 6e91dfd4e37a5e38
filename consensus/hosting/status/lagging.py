"""Tells an overloaded member whether another member needs idle time to catch up."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from time import monotonic
from typing import Final

BEHIND_S: Final = 1.0
"""A member is behind if it is missing a command that this member applied so much earlier."""
SAMPLE_S: Final = 0.25
HISTORY_S: Final = 10.0
"""An older report does not count, because its member is probably down."""


class LaggingMembers:
    """Compares the other members' reports with this member's own progress.

    Args:
        reported: returns when each other member last reported, and its applied index.
    """

    def __init__(self, reported: Callable[[], Iterable[tuple[float, int]]]) -> None:
        self._reported = reported
        self._own: deque[tuple[float, int]] = deque()

    def is_any_behind(self, applied_index: int) -> bool:
        """Record this member's progress, and return whether another member is behind.

        It is called only under overload, so the first ``BEHIND_S`` of an overload have no rest.
        """
        own, now_s = self._own, monotonic()
        if not own or now_s > own[-1][0] + SAMPLE_S:
            own.append((now_s, applied_index))
        while own[0][0] < now_s - HISTORY_S:
            own.popleft()
        return any(
            own_s < reported_s - BEHIND_S and own_index > index
            for reported_s, index in self._reported()
            for own_s, own_index in own
        )
