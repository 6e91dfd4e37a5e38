"""Decides when a member writes a snapshot and compacts its log."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Final

from consensus.syncobj.config import SyncObjConf

PAUSE_RATIO: Final = 10
"""The pause after a snapshot, in multiples of its duration: a large state is written less often."""

WINDOW_SHARE: Final = 0.3
"""With ``logCompactionSplit``, the part of a member's interval in which a snapshot may begin."""


class CompactionSchedule:
    """The schedule of the member at ``address``; ``index`` is the last call of its snapshot."""

    def __init__(self, conf: SyncObjConf, address: str) -> None:
        self.index = 1
        self.forced = False
        self._conf = conf
        self._address = address
        self._finished_s = self._not_before_s = time.monotonic()

    def is_due(self, index: int, members: Sequence[str]) -> bool:
        """Whether to begin a snapshot of the calls up to ``index``."""
        if self.forced:
            return True
        conf, now_s = self._conf, time.monotonic()
        if index == self.index or now_s < self._not_before_s:
            return False
        if conf.logCompactionSplit and self._address in members:
            turn = time.time() / conf.logCompactionMinTime % 1 * len(members)
            if not 0 <= turn - members.index(self._address) < WINDOW_SHARE:
                return False
        return (
            index - self.index >= conf.logCompactionMinEntries
            or now_s - self._finished_s >= conf.logCompactionMinTime
        )

    def finished(self, index: int, duration_s: float) -> None:
        self.index = index
        self._finished_s = time.monotonic()
        self._not_before_s = self._finished_s + PAUSE_RATIO * duration_s
