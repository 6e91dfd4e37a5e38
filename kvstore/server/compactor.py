"""Automatic compaction by ``--auto-compaction-mode`` and ``--auto-compaction-retention``.

As in etcd, only the leader proposes compactions. Every member records revisions, so that a new
leader knows which ones are old enough.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from typing import Final

from consensus.errors import ConsensusError
from consensus.runtime.logs import get_logger
from kvstore.errors import COMPACTED, EtcdError
from kvstore.server.config import AutoCompaction

log = get_logger(__name__)

REVISION_INTERVAL_S: Final = 300.0
"""Interval of checks in revision mode, as in etcd."""

PERIOD_MAX_S: Final = 3600.0
"""The periodic mode compacts once per retention period, and at least once per hour."""

CHECKS_PER_PERIOD: Final = 10
SAMPLES_MAX: Final = 10_000
"""Their interval is chosen so that they cover twice the retention period."""


class AutoCompactor:
    """Compacts old revisions at intervals."""

    def __init__(
        self,
        setting: AutoCompaction,
        revision: Callable[[], int],
        is_leader: Callable[[], bool],
        compact: Callable[[int], Awaitable[object]],
    ) -> None:
        self._setting = setting
        self._revision = revision
        self._is_leader = is_leader
        self._compact = compact
        self._period_s = min(setting.retention_s, PERIOD_MAX_S)
        self._samples: deque[tuple[float, int]] = deque(maxlen=SAMPLES_MAX)
        """(time, revision), oldest first."""
        self._sample_interval_s = 2 * setting.retention_s / SAMPLES_MAX
        self._compacted = 0
        self._compacted_at = float("-inf")

    @property
    def interval_s(self) -> float:
        """Seconds between two checks."""
        if self._setting.mode == "revision":
            return REVISION_INTERVAL_S
        return self._period_s / CHECKS_PER_PERIOD

    def _due_revision(self, now_s: float) -> int:
        """Return the revision to compact now, or 0."""
        if self._setting.mode == "revision":
            revision = self._revision() - self._setting.retention_revisions
            return revision if revision > self._compacted else 0
        if not self._samples or now_s - self._samples[-1][0] >= self._sample_interval_s:
            self._samples.append((now_s, self._revision()))
        retained_since_s = now_s - self._setting.retention_s
        revision = 0
        while self._samples and self._samples[0][0] <= retained_since_s:
            revision = self._samples.popleft()[1]
        if revision:
            self._samples.appendleft((retained_since_s, revision))
        if revision <= self._compacted or now_s - self._compacted_at < self._period_s:
            return 0
        return revision

    async def check(self, now_s: float) -> None:
        """Compact if a compaction is due and this member is the leader."""
        revision = self._due_revision(now_s)
        if not revision or not self._is_leader():
            return
        try:
            await self._compact(revision)
        except (EtcdError, ConsensusError) as error:
            # A client or an earlier leader may have compacted further.
            if not isinstance(error, EtcdError) or error.status != COMPACTED:
                log.warning("auto compaction failed", revision=revision, error=str(error))
                return
        self._compacted, self._compacted_at = revision, now_s
        log.info("auto compaction", revision=revision, mode=self._setting.mode)

    async def run(self) -> None:
        """Check at intervals until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(self.interval_s)
            await self.check(loop.time())
