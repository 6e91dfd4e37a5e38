"""The operations that only a member has. Importing their declarations loads no node or engine."""

from __future__ import annotations

import abc
from typing import TYPE_CHECKING

from consensus.operations import TIMEOUT_S, Health, Operations
from consensus.runtime.extras import needs_extra
from consensus.types import NodeStatus

if TYPE_CHECKING:
    from consensus.hosting.runner import Runner


class MemberOperations(Operations):
    """Implemented by ``LocalOperations``."""

    @abc.abstractmethod
    async def wait_ready(self, timeout_s: float = TIMEOUT_S) -> None:
        """Wait until the group has a leader and this member has joined and caught up.

        A member with ``auto_switch`` and a new label returns when it is prepared. Its proxies work
        only after the group's switch; see ``Health.serving``.

        Raises:
            ReadFailed: that did not happen within ``timeout_s`` seconds, or the check or the early
                trial of the new program has failed.
        """

    @abc.abstractmethod
    async def status(self) -> NodeStatus:
        """Return the status of this member; ``status().engine.leader`` is the leader's name."""

    @abc.abstractmethod
    async def health(self, timeout_s: float | None = None) -> Health:
        """Check whether this member runs and can answer calls. It raises no ``ConsensusError``.

        Args:
            timeout_s: how long to wait for the group; by default 0.8 s. While the member knows a
                leader, that default grows with an election timeout above 1 s.
        """

    @abc.abstractmethod
    async def metrics(self) -> str:
        """Return this member's metrics in the text format of Prometheus."""

    @abc.abstractmethod
    async def save_snapshot(self, timeout_s: float | None = None) -> int:
        """Write a snapshot into this member's directory and shorten its log; return the index.

        Raises:
            SnapshotFailed: the state cannot be stored, or not within the timeout.
        """

    @abc.abstractmethod
    async def rebuild(self, timeout_s: float | None = None) -> None:
        """Discard this member's state, and wait until it has the leader's.

        A leader transfers its leadership first. Proxies remain valid.

        Raises:
            GroupUnhealthy: the other members are no majority. Nothing was discarded.
            ReadFailed: the member has not caught up in time; it continues to.
        """


def metrics_text(runner: Runner | None) -> str:
    """Return the metrics of a member; ``runner`` is None if it does not run."""
    with needs_extra("server"):
        from consensus.hosting.metrics import MemberCollector, read_metrics

    return MemberCollector(lambda: read_metrics(runner)).text().decode()
