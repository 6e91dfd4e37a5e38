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

        During a rollout (a new label with ``auto_switch``), the call returns as soon as this member
        is prepared for the switch. The member's proxies do not work until the group has switched;
        see ``Health.serving``. The call also returns if the members' states differ and an operator
        must act, so that your program can keep running.

        Raises:
            ReadFailed: the member was not ready within ``timeout_s`` seconds, or the new program
                failed its compatibility check or the early trial (dry run) of its migrations.
        """

    @abc.abstractmethod
    async def status(self) -> NodeStatus:
        """Return the status of this member; ``status().engine.leader`` is the leader's name."""

    @abc.abstractmethod
    async def health(self, timeout_s: float | None = None) -> Health:
        """Check whether this member is running and can answer calls.

        Failures are reported in the result; the method never raises ``ConsensusError``.

        Args:
            timeout_s: how long to wait for the group. The default is 0.8 s. If the election timeout
                is above 1 s and the member knows a leader, the default grows with the election
                timeout.
        """

    @abc.abstractmethod
    async def metrics(self) -> str:
        """Return this member's metrics in the Prometheus text format."""

    @abc.abstractmethod
    async def save_snapshot(self, timeout_s: float | None = None) -> int:
        """Save a snapshot on this member, compact its log, and return the snapshot's index.

        Raises:
            SnapshotFailed: the state cannot be stored, or storing it timed out.
        """

    @abc.abstractmethod
    async def rebuild(self, timeout_s: float | None = None) -> None:
        """Discard this member's state, and wait until it has received the leader's state.

        If this member is the leader, it transfers leadership first. Existing proxies remain valid.

        Raises:
            GroupUnhealthy: the other members do not form a quorum. Nothing was discarded.
            ReadFailed: the member did not catch up in time. It keeps catching up in the background.
        """

    @abc.abstractmethod
    async def choose_state(self, timeout_s: float | None = None) -> None:
        """Declare that this member has the right state, after the members' states have diverged.

        The member answers calls again. Each member whose state differs from this one keeps a copy
        of its state, and is then rebuilt. The call is safe to retry.

        Raises:
            ChangeRefused: the member is a learner or has no state, or a voter answers calls.
            ReadFailed: the group has no leader. Nothing was changed.
            OutcomeUnknown: the group lost its leader during the call.
        """


def metrics_text(runner: Runner | None) -> str:
    """Return the metrics of a member; ``runner`` is None if it does not run."""
    with needs_extra("server"):
        from consensus.hosting.metrics import MemberCollector, read_metrics

    return MemberCollector(lambda: read_metrics(runner)).text().decode()
