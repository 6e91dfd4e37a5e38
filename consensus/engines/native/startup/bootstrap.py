"""Creates a data directory with content: from a backup, or from another engine's log.

The directory gets an optional snapshot, the log entries after it, and the term and vote. All
members of a new group need the same snapshot. When a group is converted, each member keeps its own
log.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.engines.native.startup.startup import GROUP_ID, base_of
from consensus.raft.configuration import Configuration
from consensus.raft.messages import EntryKind, LogEntry, SnapshotMeta
from consensus.raft.ready import HardState
from consensus.storage.directory import DataDirectory, stored_group
from consensus.storage.files import RealFileSystem
from consensus.storage.records import Record
from consensus.storage.recovery import LogDamaged, RecoveredLog
from consensus.storage.segments import segment_numbers
from consensus.storage.snapshots import SnapshotStore, StoredMeta
from consensus.storage.wal import WriteAheadLog
from consensus.types import NodeId

DIRECTORY_VERSION: Final = 1
"""Version of the layout of a data directory."""

LOG_FILES: Final = "wal/*.wal"
WRITE_BYTES: Final = 1024 * 1024
"""Bytes of entries that are written with one sync."""

DIGEST_DIGITS: Final = 16


@attrs.frozen(slots=True)
class BootstrapState:
    """The content of a new data directory.

    Args:
        snapshot: its metadata and data; None if the log has all entries.
        entries: the log entries after the snapshot.
        term, voted_for: the member's last term and vote.
        new_group: whether a new group begins with the snapshot; otherwise its group continues.
        origin: identifies the new group; by default the snapshot's digest does.
    """

    snapshot: tuple[StoredMeta, Iterable[bytes]] | None
    entries: Iterable[LogEntry] = ()
    term: int = 1
    voted_for: NodeId | None = None
    new_group: bool = False
    origin: str = ""


def directory_identity(cluster: str, node_id: NodeId) -> dict[str, Any]:
    """Return the identity that is stored in a member's data directory."""
    return {
        "engine": "native",
        "version": DIRECTORY_VERSION,
        "cluster": cluster,
        "member": node_id,
        "group_id": GROUP_ID,
    }


def store_joined_group(
    directory: Path, cluster: str, node_id: NodeId, origin: str, ids: Mapping[NodeId, str]
) -> None:
    """Replace the cluster, the origin and the others' directory IDs, unless there is a log.

    The member's own directory ID, its term and its vote always stay.
    """
    stored = stored_group(directory)
    stored_cluster = stored.cluster if stored else cluster
    if stored_configuration(directory, stored_cluster, node_id).members:
        return
    identity = directory_identity(stored_cluster, node_id)
    with contextlib.closing(DataDirectory(directory, identity, data=LOG_FILES)) as data:
        if cluster != stored_cluster:
            data.set_cluster(cluster)
        others = {member: each for member, each in ids.items() if member != node_id}
        own = {member: each for member, each in data.directory_ids.items() if member == node_id}
        data.set_directory_ids(others | own)
        data.set_joined_origin(origin)


def stored_join(directory: Path, cluster: str, node_id: NodeId) -> tuple[str, bool]:
    """Return the origin of a joining member's group, and whether it has received any data."""
    identity = directory_identity(cluster, node_id)
    with contextlib.closing(DataDirectory(directory, identity, data=LOG_FILES)) as data:
        recovered = _read_log(directory)
        has_entries = recovered is not None and recovered.last_index > 0
        return data.joined_origin, has_entries or any(directory.glob("snap/*.snap"))


def forget_lost_data(directory: Path, cluster: str, node_id: NodeId) -> None:
    """Let a member start again that a peer has stopped because it knew another directory."""
    identity = directory_identity(cluster, node_id)
    with contextlib.closing(DataDirectory(directory, identity, data=LOG_FILES)) as data:
        data.set_replaces_lost("")


def state_from_backup(
    members: Mapping[NodeId, str], contexts: Mapping[NodeId, bytes], chunks: Iterable[bytes]
) -> BootstrapState:
    """Return the state of each member of a new group that begins with a backup.

    The backup counts as one command, because index 0 means that nothing was applied.
    """
    meta = SnapshotMeta(1, 1, Configuration.initial(members, contexts))
    return BootstrapState((StoredMeta(meta, command_index=1, clock_ms=0), chunks), new_group=True)


def write_data_directory(
    directory: Path, cluster: str, node_id: NodeId, state: BootstrapState
) -> tuple[int, int]:
    """Write a member's state into an empty directory, sync it, and verify it by reading it back.

    Returns the log index and term of the last entry, or of the snapshot if no entry follows.
    """
    data = DataDirectory(directory, directory_identity(cluster, node_id), data=LOG_FILES)
    try:
        store = SnapshotStore(RealFileSystem(directory / "snap"), group_id=GROUP_ID)
        log = WriteAheadLog(RealFileSystem(directory / "wal"), group_id=GROUP_ID)
        log.open()
        try:
            hard_state = HardState(state.term, state.voted_for)
            if state.snapshot is not None:
                meta, chunks = state.snapshot
                digest = _write_snapshot(store, meta, chunks)
                if state.new_group:
                    # Members that still have data from before the backup must be refused.
                    data.set_origin(state.origin or f"backup {digest}")
                    data.set_forced_term(state.term + 1)
                log.reset(base_of(meta.raft, meta.command_index), hard_state)
            for records in _batches(state.entries):
                log.append(records)
            log.append([hard_state])
        finally:
            log.close()
        data.set_has_log()
        return _verify(directory, store)
    finally:
        data.close()


def stored_configuration(directory: Path, cluster: str, node_id: NodeId) -> Configuration:
    """Return the newest configuration in the log of a stopped member."""
    identity = directory_identity(cluster, node_id)
    with contextlib.closing(DataDirectory(directory, identity, data=LOG_FILES)):
        recovered = _read_log(directory)
    if recovered is None:
        return Configuration()
    changes = (
        each.data for each in recovered.entries[::-1] if each.kind is EntryKind.CONFIGURATION
    )
    encoded = next(changes, recovered.base.configuration)
    return Configuration.decode(encoded) if encoded else Configuration()


def _read_log(directory: Path) -> RecoveredLog | None:
    """Return the intact part of a locked directory's log; None if there is no log."""
    files = RealFileSystem(directory / "wal")
    if not segment_numbers(files):
        return None
    with contextlib.closing(WriteAheadLog(files, group_id=GROUP_ID)) as log:
        try:
            return log.open()
        except LogDamaged as damage:
            return damage.recovered


def _write_snapshot(store: SnapshotStore, meta: StoredMeta, chunks: Iterable[bytes]) -> str:
    """Write a snapshot; return the first digits of its SHA-256."""
    writer = store.writer(meta)
    digest = hashlib.sha256()
    try:
        for chunk in chunks:
            writer.write(chunk)
            digest.update(chunk)
    except BaseException:
        writer.abort()
        raise
    writer.finish()
    return digest.hexdigest()[:DIGEST_DIGITS]


def _batches(entries: Iterable[LogEntry]) -> Iterator[list[Record]]:
    batch: list[Record] = []
    size = 0
    for entry in entries:
        batch.append(entry)
        size += len(entry.data)
        if size >= WRITE_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def _verify(directory: Path, store: SnapshotStore) -> tuple[int, int]:
    """Check all checksums; return index and term of the log's end."""
    newest = store.newest()
    if newest is not None:
        store.verify(newest.raft)
    log = WriteAheadLog(RealFileSystem(directory / "wal"), group_id=GROUP_ID)
    recovered = log.open()
    log.close()
    return recovered.last_index, recovered.term_at(recovered.last_index) or 0
