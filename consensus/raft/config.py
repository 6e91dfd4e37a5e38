"""The settings and limits of the core."""

from __future__ import annotations

import attrs

from consensus.errors import ConfigError
from consensus.types import NodeId


@attrs.frozen(slots=True, kw_only=True)
class CoreConfig:
    """Settings of one member. Times are in ticks.

    Args:
        node_id: this member.
        election_timeout_ticks: the least election timeout. Each is random, up to twice as long.
        heartbeat_ticks: the time between two heartbeats.
        pre_vote: ask for pre-votes before raising the term (section 9.6).
        early_elections: campaign and vote once the connection to the leader ends, and after
            ``elect_early``.
        message_bytes_max: data in one AppendEntries; a single larger entry is sent alone.
        inflight_messages_max: AppendEntries in flight to one member.
        inflight_bytes_max: data in flight to one member; also of this member's own proposals.
        uncommitted_bytes_max: uncommitted data of a leader, and data of waiting proposals.
        entry_bytes_max: data in one entry.
        learners_max: learners of a group.
        strict_reconfig_check: refuse unsafe membership changes, as etcd's flag does.
        reusable_ids: a removed member may be added again under the same id.
        quorum_timeout_ticks: how long a leader continues without a majority, if that is longer
            than two election timeouts.
    """

    node_id: NodeId
    election_timeout_ticks: int = 10
    heartbeat_ticks: int = 1
    pre_vote: bool = True
    early_elections: bool = False
    message_bytes_max: int = 1 << 20
    inflight_messages_max: int = 64
    inflight_bytes_max: int = 8 << 20
    uncommitted_bytes_max: int = 64 << 20
    entry_bytes_max: int = 160 << 20
    learners_max: int = 1
    strict_reconfig_check: bool = True
    reusable_ids: bool = False
    quorum_timeout_ticks: float = 0

    def __attrs_post_init__(self) -> None:
        """Validate the settings."""
        if not self.node_id:
            raise ConfigError("node_id must not be empty")
        if self.heartbeat_ticks < 1:
            raise ConfigError(f"heartbeat_ticks is {self.heartbeat_ticks}; it must be at least 1")
        if self.election_timeout_ticks <= self.heartbeat_ticks:
            raise ConfigError(
                f"election_timeout_ticks ({self.election_timeout_ticks}) must exceed "
                f"heartbeat_ticks ({self.heartbeat_ticks}), or followers depose live leaders"
            )
        for name, value in attrs.asdict(self).items():
            if name.endswith("_max") and value < 1:
                raise ConfigError(f"{name} is {value}; it must be at least 1")
