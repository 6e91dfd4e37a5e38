"""The history on disk is bounded, however snapshots are caused."""

import contextlib

import pytest

from consensus.engines.native.config import DriverConfig
from consensus.engines.native.retention import Retention
from consensus.raft.config import CoreConfig
from consensus.raft.configuration import Configuration
from consensus.raft.messages import EntryKind, LogEntry, SnapshotMeta
from consensus.storage.files import RealFileSystem
from consensus.storage.records import SnapshotRecord
from consensus.storage.snapshots import SnapshotStore, StoredMeta
from consensus.storage.wal import WriteAheadLog

SEGMENT_BYTES = 64 * 1024
MEMBERS = Configuration.initial({"a": "127.0.0.1:1"})


def kept_after(directory, history_snapshots, *, writes_snapshots):
    """Compact after each of 30 large entries; return the index after which the log is kept."""
    config = DriverConfig(
        core=CoreConfig(node_id="a"),
        bootstrap=MEMBERS,
        snapshot_entries=10**9,
        catch_up_entries=0,
        history_snapshots=history_snapshots,
        segment_bytes=SEGMENT_BYTES,
    )
    files, store = RealFileSystem(directory / "wal"), SnapshotStore(RealFileSystem(directory / "s"))
    for index in range(1, 31):
        with contextlib.closing(WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)) as wal:
            assert wal.open().last_index == index - 1
            wal.append([LogEntry(index, 1, EntryKind.COMMAND, b"x" * 15_000)])
            if writes_snapshots:
                store.writer(StoredMeta(SnapshotMeta(index, 1, MEMBERS), index, 0)).finish()
            wal.append([SnapshotRecord(index, 1, index, MEMBERS.encode())])
            Retention(config, wal, store).prune(index, index)
    assert len(store.readable()) <= history_snapshots + 2
    assert all(each.raft.index >= wal.kept_after for each in store.readable())
    return wal.kept_after


@pytest.mark.slow
@pytest.mark.parametrize("writes_snapshots", [True, False], ids=["in memory", "on disk"])
def test_the_option_keeps_more_of_the_log_but_never_all(tmp_path, writes_snapshots):
    none, default, more = (
        kept_after(tmp_path / str(count), count, writes_snapshots=writes_snapshots)
        for count in (0, 1, 3)
    )
    assert 10 < more < default <= none
    assert (default < none) == writes_snapshots


def test_frequent_snapshots_keep_an_interval_of_history(tmp_path):
    config = DriverConfig(
        core=CoreConfig(node_id="a"),
        bootstrap=MEMBERS,
        snapshot_entries=10,
        catch_up_entries=0,
        history_snapshots=1,
    )
    store = SnapshotStore(RealFileSystem(tmp_path / "s"))
    with contextlib.closing(WriteAheadLog(RealFileSystem(tmp_path / "wal"))) as wal:
        wal.open()
        for index in range(1, 31):
            store.writer(StoredMeta(SnapshotMeta(index, 1, MEMBERS), index, 0)).finish()
            Retention(config, wal, store).prune(index, index)
            kept = [each.command_index for each in store.readable()]
            assert len(kept) <= 3
            assert index < 18 or 9 <= index - min(kept) < 18
