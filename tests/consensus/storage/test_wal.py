"""The write-ahead log on real files."""

from __future__ import annotations

import errno
import os
import random
from collections.abc import Callable
from pathlib import Path

import pytest

from chaos.sim.disk import SimDisk
from consensus.errors import StorageError
from consensus.raft.messages import EntryKind, LogEntry
from consensus.raft.ready import HardState
from consensus.storage.files import (
    WRITE_AHEAD_BYTES,
    File,
    RealFile,
    RealFileSystem,
    rename_damaged,
)
from consensus.storage.records import Record, SnapshotRecord, crc32c
from consensus.storage.recovery import LogDamaged, RecoveredLog
from consensus.storage.segments import BLOCK_BYTES, FIELD_OFFSETS, TERM_OFFSETS, segment_name
from consensus.storage.wal import WriteAheadLog
from tests.consensus.storage.images import MemoryFiles

SEGMENT_BYTES = 16 * BLOCK_BYTES
SMALL = 100


def entry(index: int, term: int = 1, size: int = SMALL) -> LogEntry:
    return LogEntry(index, term, EntryKind.COMMAND, bytes([index % 251]) * size)


def open_log(directory: Path, **settings: int) -> tuple[WriteAheadLog, RecoveredLog]:
    files = RealFileSystem(directory)
    log = WriteAheadLog(files, **{"segment_bytes": SEGMENT_BYTES, **settings})
    return log, log.open()


def segments(directory: Path) -> list[str]:
    return sorted(path.name for path in directory.glob("*.wal"))


def filled(directory: Path, entries: int = 100) -> WriteAheadLog:
    log, _ = open_log(directory)
    for index in range(1, entries + 1):
        log.append([entry(index)])
    return log


def test_an_empty_directory_is_an_empty_log(tmp_path: Path) -> None:
    log, recovered = open_log(tmp_path)
    assert (recovered.entries, recovered.hard_state) == ([], HardState())
    log.close()
    log, recovered = open_log(tmp_path)
    assert (recovered.entries, recovered.base, recovered.torn_bytes) == (
        [],
        SnapshotRecord(0, 0),
        0,
    )
    log.close()


def test_appended_records_are_recovered(tmp_path: Path) -> None:
    log, _ = open_log(tmp_path)
    records: list[Record] = [entry(1), entry(2), HardState(3, "ann", 1)]
    log.append(records)
    log.close()
    log, recovered = open_log(tmp_path)
    assert recovered.entries == records[:2]
    assert recovered.hard_state == HardState(3, "ann", 1)
    log.close()


def test_an_entry_replaces_that_of_its_index_and_all_after_it(tmp_path: Path) -> None:
    log, _ = open_log(tmp_path)
    log.append([entry(1), entry(2), entry(3)])
    log.append([entry(2, term=2)])
    log.close()
    log, recovered = open_log(tmp_path)
    assert recovered.entries == [entry(1), entry(2, term=2)]
    log.close()


def test_new_segments_are_preallocated(tmp_path: Path) -> None:
    log = filled(tmp_path)
    names = segments(tmp_path)
    assert len(names) > 2
    assert all((tmp_path / name).stat().st_size == SEGMENT_BYTES for name in names)
    log.close()
    log, recovered = open_log(tmp_path)
    assert [found.index for found in recovered.entries] == list(range(1, 101))
    log.close()


def test_a_batch_larger_than_a_segment_gets_one_of_its_size(tmp_path: Path) -> None:
    log = filled(tmp_path, 3)
    log.append([entry(4, size=5 * SEGMENT_BYTES)])
    log.append([entry(5)])
    log.close()
    log, recovered = open_log(tmp_path)
    assert recovered.entries[3:] == [entry(4, size=5 * SEGMENT_BYTES), entry(5)]
    log.close()


def test_segments_are_purged_once_a_snapshot_covers_them(tmp_path: Path) -> None:
    log = filled(tmp_path)
    before = segments(tmp_path)
    log.append([SnapshotRecord(60, 1, 60), HardState(1, None, 60)])
    log.purge_before(60)
    after = segments(tmp_path)
    assert after == before[-len(after) :]
    assert 1 < len(after) < len(before)
    log.append([entry(101)])
    log.close()
    log, recovered = open_log(tmp_path)
    assert recovered.base == SnapshotRecord(60, 1, 60)
    assert [found.index for found in recovered.entries] == list(range(61, 102))
    log.close()


def test_an_older_snapshot_record_in_the_first_segment_is_ignored(tmp_path: Path) -> None:
    """It refers to entries in a segment that was purged after a later one."""
    log, _ = open_log(tmp_path)
    for index in range(1, 60):
        log.append([entry(index)])
        if index % 10 == 5:  # as if entries were kept for slow members
            log.append([SnapshotRecord(max(1, index - 12), 1), HardState(1, None, index)])
            log.purge_before(max(1, index - 12))
        log.close()
        log, recovered = open_log(tmp_path)
        assert recovered.last_index == index
    log.close()


def test_reset_removes_the_old_log(tmp_path: Path) -> None:
    log = filled(tmp_path)
    log.reset(SnapshotRecord(500, 7, 400, b"{}"), HardState(7, "bob", 500))
    assert len(segments(tmp_path)) == 1
    log.append([entry(501, term=7)])
    log.close()
    log, recovered = open_log(tmp_path)
    assert recovered.base == SnapshotRecord(500, 7, 400, b"{}")
    assert recovered.hard_state == HardState(7, "bob", 500)
    assert recovered.entries == [entry(501, term=7)]
    log.close()


def test_reset_works_on_a_damaged_log(tmp_path: Path) -> None:
    filled(tmp_path).close()
    first = tmp_path / segments(tmp_path)[0]
    flip(first, 2 * BLOCK_BYTES + 60)
    log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(LogDamaged):
        log.open()
    log.reset(SnapshotRecord(200, 2), HardState(2))
    log.close()
    log, recovered = open_log(tmp_path)
    assert (recovered.base, recovered.entries) == (SnapshotRecord(200, 2), [])
    log.close()


# -- damage ---------------------------------------------------------------------------------------


def flip(path: Path, offset: int) -> None:
    data = bytearray(path.read_bytes())
    data[offset] ^= 1
    path.write_bytes(data)


def test_damage_names_the_segment_and_the_offset(tmp_path: Path) -> None:
    filled(tmp_path).close()
    name = segments(tmp_path)[1]
    place = 2 * BLOCK_BYTES + 60
    flip(tmp_path / name, place)
    with pytest.raises(LogDamaged) as damaged:
        open_log(tmp_path)
    assert damaged.value.segment == name
    assert place - SMALL - 40 < damaged.value.offset <= place
    assert f"log segment {name} is damaged at offset" in str(damaged.value)
    assert damaged.value.recovered.entries, "the entries before it are missing"


@pytest.mark.parametrize("page", [bytes(BLOCK_BYTES), os.urandom(BLOCK_BYTES)], ids=["lost", "bad"])
def test_a_log_with_both_first_pages_damaged_is_not_a_new_one(tmp_path: Path, page: bytes) -> None:
    log, _ = open_log(tmp_path)
    log.append([SnapshotRecord(0, 0, 0, b"the founding members"), HardState(2)])
    log.close()
    path = tmp_path / segments(tmp_path)[0]
    data = bytearray(path.read_bytes())
    data[:BLOCK_BYTES] = page
    data[BLOCK_BYTES] ^= 1
    path.write_bytes(data)
    with pytest.raises(LogDamaged):
        open_log(tmp_path)


def test_a_last_segment_with_both_first_pages_damaged_is_not_removed(
    tmp_path: Path,
) -> None:
    """Also if nothing else has been written to it."""
    filled(tmp_path).close()
    path = tmp_path / segments(tmp_path)[-1]
    rest = path.stat().st_size - 2 * BLOCK_BYTES
    path.write_bytes(os.urandom(2 * BLOCK_BYTES) + bytes(rest))
    with pytest.raises(LogDamaged, match="its first block does not match its checksum"):
        open_log(tmp_path)


@pytest.mark.parametrize("field", [44, *(at + 20 for at in FIELD_OFFSETS)])
def test_a_segment_with_a_damaged_field_is_not_unfinished(tmp_path: Path, field: int) -> None:
    """A complete field was not interrupted by a crash."""
    filled(tmp_path).close()
    last = tmp_path / segments(tmp_path)[-1]
    path, size = tmp_path / segment_name(int(last.stem) + 1), last.stat().st_size
    path.write_bytes(bytes(size))
    open_log(tmp_path)[0].close()  # it is empty, and removed
    assert path.name not in segments(tmp_path)
    path.write_bytes(bytes(field - 1) + b"\1" + bytes(size - field))
    with pytest.raises(LogDamaged):
        open_log(tmp_path)


@pytest.mark.parametrize("share", [0.5, 0.2])
@pytest.mark.parametrize("entries", [8, 100], ids=["one segment", "several"])
def test_a_truncated_last_segment_is_damaged(tmp_path: Path, entries: int, share: float) -> None:
    """The missing records were synced, and may have been acknowledged."""
    filled(tmp_path, entries).close()
    path = tmp_path / segments(tmp_path)[-1]
    os.truncate(path, int(path.stat().st_size * share))
    with pytest.raises(LogDamaged, match="before its end") as damaged:
        open_log(tmp_path)
    assert 0 < damaged.value.recovered.last_index < entries


@pytest.mark.parametrize("size", [0, 100, BLOCK_BYTES, SEGMENT_BYTES], ids=str)
def test_an_emptied_last_segment_is_damaged(tmp_path: Path, size: int) -> None:
    """The previous segment shows that it was in use. The last term is lost."""
    filled(tmp_path).close()
    path = tmp_path / segments(tmp_path)[-1]
    path.write_bytes(bytes(size))
    log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(LogDamaged) as damaged:
        log.open()
    with pytest.raises(LogDamaged):
        log.salvage(damaged.value)


def test_a_missing_last_segment_is_damage(tmp_path: Path) -> None:
    filled(tmp_path).close()
    (tmp_path / segments(tmp_path)[-1]).unlink()
    log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(LogDamaged, match="the next segment is missing") as damaged:
        log.open()
    with pytest.raises(LogDamaged):
        log.salvage(damaged.value)


def test_a_torn_write_is_overwritten_without_truncation(tmp_path: Path) -> None:
    log = filled(tmp_path, 8)
    log.close()
    path = tmp_path / segments(tmp_path)[0]
    before = path.read_bytes()
    end = len(before.rstrip(b"\0"))
    torn = -(-end // BLOCK_BYTES) * BLOCK_BYTES
    path.write_bytes(before[:torn] + b"\1" * 5_000 + before[torn + 5_000 :])
    log, recovered = open_log(tmp_path)
    log.close()
    assert recovered.last_index == 8
    assert recovered.torn_bytes >= 5_000
    assert path.stat().st_size == len(before)
    assert len(path.read_bytes().rstrip(b"\0")) <= end + BLOCK_BYTES


def test_a_recovered_term_is_stored_again_in_the_first_block(tmp_path: Path) -> None:
    """Otherwise later damage could take the member back to an earlier term."""
    log, _ = open_log(tmp_path)
    log.append([HardState(2), entry(1, 2)])
    path = tmp_path / segments(tmp_path)[0]
    before = path.read_bytes()[TERM_OFFSETS[0] : BLOCK_BYTES]
    log.append([HardState(3, "me")])
    log.close()
    data = bytearray(path.read_bytes())
    data[TERM_OFFSETS[0] : BLOCK_BYTES] = before
    path.write_bytes(data)
    log, recovered = open_log(tmp_path)
    log.close()
    assert recovered.hard_state == HardState(3, "me")
    data = bytearray(path.read_bytes())
    data[data.rindex(b"me")] ^= 1
    path.write_bytes(data)
    log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(LogDamaged) as damaged:
        log.open()
    assert log.salvage(damaged.value).hard_state.lost_term == 3
    log.close()


class BadBlock(RealFileSystem):
    """A directory with a read error in one block of a file."""

    def __init__(self, directory: Path, name: str, block: int) -> None:
        super().__init__(directory)
        self._bad = name, block * BLOCK_BYTES

    def open(self, name: str) -> File:
        file = super().open(name)
        if name == self._bad[0]:
            at, read = self._bad[1], file.read

            def failing(offset: int, size: int) -> bytes:
                if offset < at + BLOCK_BYTES and offset + size > at:
                    raise OSError(errno.EIO, os.strerror(errno.EIO))
                return read(offset, size)

            file.read = failing  # type: ignore[method-assign]
        return file


@pytest.mark.parametrize("block", [0, 1, 2, 15], ids=["header", "opening", "records", "tail"])
@pytest.mark.parametrize("segment", [0, -1])
def test_a_read_error_is_no_damage(tmp_path: Path, segment: int, block: int) -> None:
    """The error may pass, and all members may have it at once."""
    filled(tmp_path, 30).close()
    name = segments(tmp_path)[segment]
    log = WriteAheadLog(BadBlock(tmp_path, name, block), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(StorageError, match="opening the log failed"):
        log.open()
    log, recovered = open_log(tmp_path)
    assert recovered.last_index == 30
    log.close()


@pytest.mark.parametrize("which", [0, 1])
def test_a_missing_segment_is_damage(tmp_path: Path, which: int) -> None:
    filled(tmp_path).close()
    (tmp_path / segments(tmp_path)[which]).unlink()
    with pytest.raises(LogDamaged, match="the segments before it are missing"):
        open_log(tmp_path)


def test_a_segment_with_missing_last_records_is_damaged(tmp_path: Path) -> None:
    """Also if there are zeros in their place."""
    filled(tmp_path).close()
    path = tmp_path / segments(tmp_path)[0]
    data = path.read_bytes()
    mark = len(data.rstrip(b"\0")) // BLOCK_BYTES * BLOCK_BYTES
    last_batch = mark - BLOCK_BYTES
    path.write_bytes(data[:last_batch] + bytes(len(data) - last_batch))
    with pytest.raises(LogDamaged):
        open_log(tmp_path)


def test_a_truncated_older_segment_is_damaged(tmp_path: Path) -> None:
    filled(tmp_path).close()
    path = tmp_path / segments(tmp_path)[-1]
    os.truncate(path, 4_100)
    with pytest.raises(LogDamaged):
        open_log(tmp_path)


def test_all_files_are_closed_after_damage() -> None:
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
    log.open()
    for index in range(1, 100):
        log.append([entry(index)])
    log.close()
    files.contents["00000000000000000001.wal"][2 * BLOCK_BYTES + 60] ^= 1
    with pytest.raises(LogDamaged):
        WriteAheadLog(files, segment_bytes=SEGMENT_BYTES).open()
    assert files.open_files == 0


def test_a_log_of_another_group_is_refused(tmp_path: Path) -> None:
    filled(tmp_path, 3).close()
    with pytest.raises(StorageError, match="belongs to group 0, not to group 7"):
        open_log(tmp_path, group_id=7)


@pytest.mark.parametrize("version", [2, 4])
def test_a_log_of_another_version_is_refused(
    version: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consensus.storage.segments.FORMAT_VERSION", version)
    filled(tmp_path, 3).close()
    monkeypatch.undo()
    said = f"format version {version}; this program reads version 3. The release that wrote it"
    with pytest.raises(StorageError, match=said):
        open_log(tmp_path)


def unknown_record() -> bytes:
    rest = (3).to_bytes(4, "little") + bytes([99]) + b"new"
    return crc32c(rest).to_bytes(4, "little") + rest


def test_a_record_of_an_unknown_kind_is_not_a_torn_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was written by a newer version."""
    log = filled(tmp_path, 3)
    monkeypatch.setattr("consensus.storage.wal.encode", lambda record: unknown_record())
    log.append([HardState(1)])
    monkeypatch.undo()
    log.append([entry(4)])
    log.close()
    with pytest.raises(LogDamaged, match="record kind 99 is unknown to this version"):
        open_log(tmp_path)


# -- a disk that fails ----------------------------------------------------------------------------


def test_a_failed_sync_is_final(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What is on disk is unknown: Linux may have dropped the pages (fsyncgate, 2018)."""
    log = filled(tmp_path, 3)
    syncs = []

    def fail(self: RealFile) -> None:
        syncs.append(self)
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(RealFile, "sync", fail)
    with pytest.raises(StorageError, match=r"writing the log failed: .*the node must stop"):
        log.append([entry(4)])
    calls: list[Callable[[], None]] = [
        lambda: log.append([entry(4)]),
        lambda: log.purge_before(2),
        lambda: log.reset(SnapshotRecord(9, 1), HardState(1)),
    ]
    for call in calls:
        with pytest.raises(StorageError, match="Input/output error"):
            call()
    assert len(syncs) == 1
    monkeypatch.undo()
    log.close()
    log, recovered = open_log(tmp_path)
    assert len(recovered.entries) in (3, 4), "synced or not, it is whole"
    log.close()


def test_a_full_disk_is_final_once_a_new_segment_is_needed() -> None:
    """Reserved space can be written; the failure to create a segment stops the node."""
    disk = SimDisk(random.Random(0), lambda: None)
    files = disk.directory()
    log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
    log.open()
    disk.full = True
    log.append([entry(1)])
    with pytest.raises(StorageError, match="no space left"):
        log.append([entry(2, size=SEGMENT_BYTES)])
    disk.full = False
    with pytest.raises(StorageError, match="no space left"):
        log.append([entry(2)])
    log.close()
    recovered = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES).open()
    assert recovered.entries == [entry(1)]


def test_a_directory_that_cannot_be_read_gives_a_storage_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    filled(tmp_path, 3).close()

    def fail(self: File, offset: int, size: int) -> bytes:
        raise OSError(errno.ENODEV, os.strerror(errno.ENODEV))

    monkeypatch.setattr(RealFile, "read", fail)
    with pytest.raises(StorageError, match="opening the log failed"):
        open_log(tmp_path)


def test_one_sync_for_each_batch(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No sync writes metadata: the size of the file does not change."""
    log = filled(tmp_path, 3)
    size = (tmp_path / segments(tmp_path)[0]).stat().st_size
    syncs = []
    real = RealFile.sync

    def count(self: RealFile) -> None:
        syncs.append(self)
        real(self)

    monkeypatch.setattr(RealFile, "sync", count)
    for index in range(4, 14):
        log.append([entry(index), HardState(1, None, index)])
    assert len(syncs) == 10
    assert (tmp_path / segments(tmp_path)[0]).stat().st_size == size
    log.close()


def test_zeros_are_written_ahead_in_a_reopened_log(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log, _ = open_log(tmp_path, segment_bytes=SEGMENT_BYTES * 1024)
    log.append([entry(1)])
    log.close()
    ahead: list[int] = []
    pwrite = os.pwrite

    def note(descriptor: int, data: bytes, offset: int) -> int:
        if len(data) > WRITE_AHEAD_BYTES // 4 and not any(data):  # up to the end of the segment
            ahead.append(offset)
        return pwrite(descriptor, data, offset)

    monkeypatch.setattr(os, "pwrite", note)
    log, _ = open_log(tmp_path, segment_bytes=SEGMENT_BYTES * 1024)
    log.append([entry(2)])
    log.append([entry(3)])
    assert len(ahead) == 1
    log.close()
    assert [found.index for found in open_log(tmp_path)[1].entries] == [1, 2, 3]


def test_salvage_keeps_the_damaged_segments(tmp_path: Path) -> None:
    """Under new names each time, which are not read as part of the log."""
    filled(tmp_path, 30).close()
    contents: dict[str, bytes] = {}
    for _ in range(3):
        path = tmp_path / segments(tmp_path)[0]
        data = bytearray(path.read_bytes())
        data[BLOCK_BYTES + 20] ^= 1
        path.write_bytes(data)
        before = {name: (tmp_path / name).read_bytes() for name in segments(tmp_path)}
        log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=SEGMENT_BYTES)
        with pytest.raises(LogDamaged) as damaged:
            log.open()
        log.salvage(damaged.value)
        log.close()
        assert [name.removesuffix(".damaged") for name in log.damaged_files] == list(before)
        contents |= zip(log.damaged_files, before.values(), strict=True)
    assert all((tmp_path / name).read_bytes() == data for name, data in contents.items())


def test_renaming_damaged_files_overwrites_none(tmp_path: Path) -> None:
    files = RealFileSystem(tmp_path)
    for content in ("0", "1", "2"):
        (tmp_path / "file").write_text(content)
        assert (tmp_path / rename_damaged(files, "file")).read_text() == content
    assert files.names() == ["file.damaged", "file.damaged.1", "file.damaged.2"]


def test_an_interrupted_salvage_keeps_the_old_segments(tmp_path: Path) -> None:
    class NoRenames(RealFileSystem):
        def rename(self, old: str, new: str) -> None:
            raise OSError(errno.EIO, "Input/output error")

    log = filled(tmp_path, 30)
    log.append([HardState(term=1)])
    log.close()
    names = segments(tmp_path)
    with (tmp_path / names[0]).open("r+b") as file:
        file.write(b"damage")
    log = WriteAheadLog(NoRenames(tmp_path), segment_bytes=SEGMENT_BYTES)
    with pytest.raises(LogDamaged) as damaged:
        log.open()
    with pytest.raises(StorageError, match="Input/output error"):
        log.salvage(damaged.value)
    log.close()
    open_log(tmp_path)[0].close()
    assert sorted(path.stem for path in tmp_path.glob("*.damaged")) == names
