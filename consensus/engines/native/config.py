"""What the parts of a running member share: one configuration, and the services of its loop."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path

import attrs

from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.transport.handshake import TransportConfig
from consensus.types import NodeId


@attrs.frozen(slots=True, kw_only=True)
class EngineConfig:
    """The settings of one member, derived from the arguments of ``NativeEngine``.

    Args:
        bootstrap: the group's first configuration; empty for a member that joins a group.
        addresses: where to reach the known members before the log names any.
        founders: the names of the founding members; empty if data of other founders are accepted.
        origin: identifies the group that new data belong to; empty if the group is not new.
        tick_s: the length of a tick, in seconds.
        catch_up_entries: applied commands that stay in the log when it is compacted.
        fixed_members: ``bootstrap`` replaces the stored members at every start.
    """

    core: CoreConfig
    transport: TransportConfig
    bootstrap: Configuration
    directory: Path
    addresses: Mapping[NodeId, str]
    dial: Mapping[str, str]
    founders: str
    origin: str
    tick_s: float
    snapshot_entries: int
    catch_up_entries: int
    oldest_feature_level: int
    force_new_cluster: bool
    fixed_members: bool = False
    log_bytes_max: int = 0

    @property
    def node_id(self) -> NodeId:
        return self.core.node_id


@attrs.frozen(slots=True)
class Services:
    """What a member's parts may ask of its event loop.

    Args:
        wake: calls ``Driver.process_events`` at the end of this turn of the loop.
        spawn: starts a task that is cancelled when the engine stops.
        halt: stops this member for the given reason.
    """

    wake: Callable[[], None]
    spawn: Callable[[Coroutine[None, None, None]], object]
    halt: Callable[[str], None]
