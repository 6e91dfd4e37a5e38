"""Refuses calls that require a leader while there is none, as etcd's interceptor does.

A client sends the metadata ``hasleader: true`` if it prefers an error, and another member, to
waiting or old data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from kvstore.errors import NO_LEADER, EtcdError
from kvstore.rpc.registry import Metadata

ELECTION_TIMEOUTS: Final = 3
"""Election timeouts without a leader after which open streams that require one end."""
METADATA_KEY: Final = b"hasleader"


def requires_leader(metadata: Metadata) -> bool:
    """Return whether a call must fail if there is no leader."""
    return metadata.get(METADATA_KEY, b"").lower() == b"true"


class LeaderMonitor:
    """Knows whether there is a leader, and ends open streams that require one."""

    def __init__(self, election_timeout_s: float) -> None:
        self._timeout_s = ELECTION_TIMEOUTS * election_timeout_s
        self.has_leader = False
        self._timer: asyncio.TimerHandle | None = None
        self._streams: dict[asyncio.Task[Any], bool] = {}
        """The tasks of streams that require a leader, and whether they were canceled here."""

    def set_has_leader(self, has_leader: bool) -> None:
        """Update whether there is a leader."""
        self.has_leader = has_leader
        if has_leader:
            self.close()
        elif self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._timeout_s, self._cancel_streams)

    def check(self, metadata: Metadata) -> None:
        """Raise ``EtcdError`` (NO_LEADER) if a call requires a leader and there is none."""
        if not self.has_leader and requires_leader(metadata):
            raise EtcdError(NO_LEADER)

    @contextmanager
    def required(self, metadata: Metadata) -> Iterator[None]:
        """Cancel the block of a call that requires a leader when there is none for too long."""
        self.check(metadata)
        task = asyncio.current_task()
        if task is None or not requires_leader(metadata):
            yield
            return
        self._streams[task] = False
        try:
            yield
        except asyncio.CancelledError:
            if not self._streams[task]:
                raise
            task.uncancel()
            raise EtcdError(NO_LEADER) from None
        finally:
            del self._streams[task]

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _cancel_streams(self) -> None:
        self._timer = None
        for task, canceled in self._streams.items():
            if not canceled:
                self._streams[task] = True
                task.cancel()
