"""Converts the data of a stopped member from one engine to another.

Each member is converted separately, and the group continues: committed entries stay committed, and
votes are kept. So the new log must mean the same to Raft as the old one, on every member alike.

A log entry of PySyncObj at index ``i`` holds any number of commands. It becomes one entry for each
command and a no-op after them, all of the same term. Its last entry then has the index ``i`` plus
the number of commands up to it, whether a member got there by log or by snapshot. Command indexes
do not change, so a durable state machine can continue.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from consensus.engines.native.proposals.batches import encode_batch
from consensus.engines.native.startup.bootstrap import BootstrapState, write_data_directory
from consensus.engines.pysyncobj.export import ExportedLog, exported
from consensus.raft.configuration import Configuration
from consensus.raft.messages import EntryKind, LogEntry, SnapshotMeta
from consensus.storage.snapshots import StoredMeta
from consensus.types import NodeId


def pysyncobj_to_native(
    source: Path,
    target: Path,
    cluster: str,
    node_id: NodeId,
    members: Mapping[NodeId, str],
    contexts: Mapping[NodeId, bytes],
) -> tuple[int, int]:
    """Write the data of a PySyncObj member into an empty directory for the native engine.

    Args:
        source: PySyncObj's directory; not changed.
        members: every member's peer address ("host:port"), as PySyncObj had them.
        contexts: the application's data about the members.

    Returns the index and term of the last entry of the new log.
    """
    with exported(source) as log:
        snapshot = None
        if log.base_index:
            meta = SnapshotMeta(
                log.base_index + log.base.index,
                log.base_term,
                Configuration.initial(members, contexts),
            )
            snapshot = (StoredMeta(meta, log.base.index, log.base.clock_ms), log.chunks)
        by_address = {address: node for node, address in members.items()}
        voted_for = by_address.get(log.voted_for) if log.voted_for is not None else None
        beginning = BootstrapState(snapshot, _entries(log), log.term, voted_for)
        return write_data_directory(target, cluster, node_id, beginning)


def _entries(log: ExportedLog) -> Iterator[LogEntry]:
    index = log.base_index + log.base.index
    for term, frame in log.entries:
        if frame is not None:
            for proposal in frame.proposals:
                index += 1
                yield LogEntry(index, term, EntryKind.COMMAND, encode_batch([proposal]))
        index += 1
        yield LogEntry(index, term, EntryKind.NOOP, b"")
