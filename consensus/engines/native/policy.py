"""The interface through which a library with other rules for members adapts the native engine."""

from __future__ import annotations

from pathlib import Path

from consensus.engines.native.config import CATCH_UP_ENTRIES, EngineConfig
from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.raft.messages import AnyMessage
from consensus.storage.directory import DataDirectory
from consensus.types import NodeId


class MemberPolicy:
    """The usual rules. ``consensus.syncobj`` overrides them with those of PySyncObj."""

    reusable_ids = False
    """Whether a member may return under its id after its removal, or without its data. The policy
    must then keep it from voting until it has caught up."""

    fixed_members = False
    """Whether the configured members replace the stored ones at every start."""

    awaits_all_founders = True
    """Whether a new group elects its first leader only when all initial members have met."""

    quorum_timeout_s = 0.0
    """How long a leader continues without a majority, if longer than two election timeouts."""

    catch_up_entries = CATCH_UP_ENTRIES
    """Applied commands that stay in the log when it is compacted."""

    @property
    def sends_state(self) -> bool:
        """Whether a member with an empty log receives a snapshot even if the log is complete.

        Members that may return without their data at any time are sent the log, as in PySyncObj.
        """
        return not self.reusable_ids

    def member_directory(self, directory: Path) -> Path:
        """Return the directory with all of the member's data, given the engine's directory."""
        return directory

    def open_directory(self, config: EngineConfig) -> DataDirectory:
        """Return the locked data directory. The engine closes it when it stops."""
        identity = directory_identity(config.transport.cluster, config.node_id)
        return DataDirectory(config.directory, identity, data=LOG_FILES)

    def accepts(self, message: AnyMessage) -> bool:
        """Return whether the member may handle a message."""
        return True

    def may_send(self, message: AnyMessage) -> bool:
        """Return whether the member may send a message."""
        return True

    def check_snapshot(self, sender: NodeId) -> None:
        """Raise ``SnapshotRefused`` if the member may not receive a snapshot from ``sender``."""
