"""After any crash the log has all synced records, and no partial ones.

A run of appends, overwrites, rolls, releases and restarts is recorded operation by operation. For
each disk that a crash may leave (see ``images``) the log is opened, and must hold what the last
finished call left, or that with the first records of the call that was under way.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

import attrs
import pytest

from chaos.sim.disk import CrashMode, SimDisk
from consensus.errors import StorageError
from consensus.raft.messages import EntryKind, LogEntry
from consensus.raft.ready import HardState
from consensus.storage.files import FileSystem
from consensus.storage.records import (
    SYNC_MARKER_BYTES,
    Record,
    SnapshotRecord,
    encode,
    encode_sync_marker,
)
from consensus.storage.recovery import LogDamaged, RecoveredLog
from consensus.storage.segments import BLOCK_BYTES
from consensus.storage.wal import WriteAheadLog
from tests.consensus.storage.images import MemoryFiles, crash_images

SEGMENT_BYTES = 6 * 4_096
"""Space for about 900 bytes of records, so that there are many segments."""


@attrs.frozen(slots=True)
class Model:
    """The expected contents of a log."""

    base: tuple[int, int] = (0, 0)
    hard_state: HardState = attrs.field(factory=HardState)
    entries: tuple[LogEntry, ...] = ()

    def then(self, record: Record) -> Model:
        match record:
            case HardState():
                return attrs.evolve(self, hard_state=record)
            case SnapshotRecord():
                later = tuple(entry for entry in self.entries if entry.index > record.index)
                return attrs.evolve(self, base=(record.index, record.term), entries=later)
            case LogEntry():
                kept = tuple(entry for entry in self.entries if entry.index < record.index)
                return attrs.evolve(self, entries=(*kept, record))

    @classmethod
    def of(cls, recovered: RecoveredLog) -> Model:
        return cls(
            (recovered.base.index, recovered.base.term),
            recovered.hard_state,
            tuple(recovered.entries),
        )


class Run:
    """Random operations on a log, and the states that may be recovered after a crash."""

    def __init__(self, files: FileSystem, seed: int) -> None:
        self.files = files
        self.prng = random.Random(seed)
        self.model = Model()
        self.log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
        self.log.open()
        self.term = 1

    def step(self) -> list[Model]:
        """Do one operation; return the states that may be recovered while it runs."""
        prng = self.prng
        before = self.model
        what = prng.choices(("append", "compact", "start over"), (12, 2, 1))[0]
        records: list[Record]
        if what == "append":
            records = self._batch()
            possible = self._states(before, records)
            self.log.append(records)
        elif what == "compact":
            if not before.entries:
                return [before]
            covered = prng.choice(before.entries)
            records = [SnapshotRecord(covered.index, covered.term)]
            records.append(before.hard_state)
            possible = self._states(before, records)
            self.log.append(records)
            self.log.purge_before(covered.index)
        else:
            last = before.entries[-1].index if before.entries else before.base[0]
            base = SnapshotRecord(last + prng.randrange(1, 20), self.term)
            hard_state = HardState(self.term, "b", base.index)
            self.log.reset(base, hard_state)
            possible = [before, Model((base.index, base.term), hard_state)]
        self.model = possible[-1]
        return possible

    def _batch(self) -> list[Record]:
        prng = self.prng
        base = self.model.base[0]
        last = self.model.entries[-1].index if self.model.entries else base
        first = last + 1
        records: list[Record] = []
        if prng.random() < 0.25:
            self.term += 1
            first = prng.randrange(base + 1, last + 2)
        for index in range(first, first + prng.choice((0, 1, 1, 2, 5))):
            data = prng.randbytes(prng.choice((0, 10, 100, 700)))
            records.append(LogEntry(index, self.term, EntryKind.COMMAND, data))
        if prng.random() < 0.4 or not records:
            records.append(HardState(self.term, prng.choice(("a", None)), prng.randrange(9)))
        return records

    @staticmethod
    def _states(state: Model, records: Sequence[Record]) -> list[Model]:
        states = [state]
        for record in records:
            states.append(states[-1].then(record))
        return states


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_every_crash_keeps_synced_records_and_no_partial_ones(seed: int) -> None:
    files = MemoryFiles()
    run = Run(files, seed)
    marks = [(0, [Model()]), (len(files.operations), [Model()])]
    for _ in range(14):
        possible = run.step()
        marks.append((len(files.operations), possible))
    images = 0
    for done, image in crash_images(files.operations, random.Random(seed)):
        number = next(n for n, (end, _) in enumerate(marks) if done <= end)
        allowed = list(marks[number][1])
        if done == marks[number][0]:
            allowed = allowed[-1:]  # the call is over: nothing but its end will do
        after = MemoryFiles(image)
        log = WriteAheadLog(after, segment_bytes=SEGMENT_BYTES)
        found = Model.of(log.open())
        assert found in allowed, f"after operation {done} of {len(files.operations)}"
        images += 1
        if images % 7 == 0:
            _go_on(log, after, found)
    assert images > 500


def _go_on(log: WriteAheadLog, files: MemoryFiles, found: Model) -> None:
    """A recovered log accepts entries, and nothing of the torn write reappears."""
    last = found.entries[-1].index if found.entries else found.base[0]
    more: list[Record] = [LogEntry(last + 1, 999, EntryKind.COMMAND, b"after")]
    more.append(HardState(999, "z", 0))
    log.append(more)
    log.close()
    assert files.open_files == 0
    again = WriteAheadLog(MemoryFiles(files.image()), segment_bytes=SEGMENT_BYTES).open()
    assert Model.of(again) == found.then(more[0]).then(more[1])


@pytest.mark.slow_variants
@pytest.mark.parametrize("mode", list(CrashMode))
def test_crashes_one_after_the_other_on_the_simulated_disk(mode: CrashMode) -> None:
    for seed in range(15):
        prng = random.Random(seed)
        disk = SimDisk(random.Random(seed), lambda: None)
        files = disk.directory()
        run = Run(files, seed)
        for _ in range(12):
            for _ in range(prng.randrange(6)):
                run.step()
            disk.fail_next_sync = True
            before = run.model
            records = run._batch()
            with pytest.raises(StorageError, match="failed a sync"):
                run.log.append(records)
            disk.crash(mode)
            run.log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
            run.model = Model.of(run.log.open())
            assert run.model in run._states(before, records)


# -- one bit --------------------------------------------------------------------------------------


ROOMY_BYTES = 4 * SEGMENT_BYTES
NAME = "00000000000000000001.wal"


def written_log(batches: int, segment_bytes: int = ROOMY_BYTES) -> tuple[MemoryFiles, Model]:
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=segment_bytes)
    log.open()
    model = Model()
    for number in range(1, batches + 1):
        records: list[Record] = [
            LogEntry(number, number, EntryKind.COMMAND, bytes([number]) * 60),
            HardState(number, "a", number - 1),
        ]
        log.append(records)
        for record in records:
            model = model.then(record)
    log.close()
    return files, model


def after_power_loss(files: MemoryFiles) -> dict[str, bytes]:
    """Return what is on disk after the last sync."""
    last_sync = max(n for n, o in enumerate(files.operations) if o.kind == "sync")
    images = crash_images(files.operations, random.Random(0), subsets=0)
    return next(image for done, image in images if done == last_sync + 1)


def flipped(image: dict[str, bytes], name: str, position: int, bit: int) -> dict[str, bytes]:
    data = bytearray(image[name])
    data[position] ^= 1 << bit
    return {**image, name: bytes(data)}


def used(data: bytes) -> list[int]:
    """Return the offsets of a segment that were written."""
    return [
        start + position
        for start in range(0, len(data), BLOCK_BYTES)
        for position in range(len(data[start : start + BLOCK_BYTES].rstrip(b"\0")))
    ]


@pytest.mark.slow
@pytest.mark.parametrize("roll", [False, True], ids=["one segment", "three segments"])
def test_a_flipped_bit_in_synced_data_is_damage(roll: bool) -> None:
    """After a crash of the process the last sync marker exists, and covers every bit."""
    files, model = written_log(9, SEGMENT_BYTES if roll else ROOMY_BYTES)
    image = files.image()
    assert len(image) == (3 if roll else 1)
    prng = random.Random(0)
    detected = harmless = records = 0
    for name, data in image.items():
        for position in used(data)[:: 3 if roll else 1]:
            bit = prng.randrange(8)
            after = MemoryFiles(flipped(image, name, position, bit))
            records += position >= BLOCK_BYTES
            try:
                found = Model.of(WriteAheadLog(after, segment_bytes=SEGMENT_BYTES).open())
            except StorageError as error:
                assert name in str(error) or "version" in str(error) or "group" in str(error)
                detected += 1
            else:
                assert found == model, f"bit {bit} of byte {position} of {name} went unseen"
                harmless += 1
        assert detected
    assert harmless, "the unused rest of the first block, and the last mark"
    marks = len(image) * SYNC_MARKER_BYTES
    assert detected >= records - marks, "every byte of every record is watched"


def test_a_flipped_bit_between_batches_does_no_harm() -> None:
    files, model = written_log(5)
    image = files.image()
    data = image[NAME]
    for start in range(2 * BLOCK_BYTES, 7 * BLOCK_BYTES, BLOCK_BYTES):
        end = start + len(data[start : start + BLOCK_BYTES].rstrip(b"\0"))
        for position in (*range(end + 1, end + 12), start + BLOCK_BYTES - 1):
            after = MemoryFiles(flipped(image, NAME, position, 2))
            assert Model.of(WriteAheadLog(after).open()) == model


@pytest.mark.parametrize("power_lost", [False, True])
@pytest.mark.parametrize("bad", ["lost", "garbage", "as it was before", "without its end"])
def test_a_bad_block_of_synced_data_is_damage(bad: str, power_lost: bool) -> None:
    """A batch and its sync marker are never in one block."""
    batches = 9
    files, _ = written_log(batches)
    image = after_power_loss(files) if power_lost else files.image()
    told_apart = batches - power_lost
    for batch in range(told_apart):
        begin = (2 + batch) * BLOCK_BYTES
        block = bytes(BLOCK_BYTES)
        if bad == "garbage":
            block = random.Random(batch).randbytes(BLOCK_BYTES)
        elif bad == "as it was before":
            block = image[NAME][begin : begin + SYNC_MARKER_BYTES].ljust(BLOCK_BYTES, b"\0")
        elif bad == "without its end":
            first = SYNC_MARKER_BYTES + len(encode(LogEntry(1, 1, EntryKind.COMMAND, bytes(60))))
            block = image[NAME][begin : begin + first].ljust(BLOCK_BYTES, b"\0")
        data = image[NAME][:begin] + block + image[NAME][begin + BLOCK_BYTES :]
        with pytest.raises(LogDamaged):
            WriteAheadLog(MemoryFiles({NAME: data})).open()


@pytest.mark.slow
def test_synced_damage_is_found_after_a_power_loss() -> None:
    """The last sync marker is lost; damage is still distinguished before the last batch."""
    batches = 5
    durable = after_power_loss(written_log(batches)[0])
    last_batch = (1 + batches) * BLOCK_BYTES
    for position in used(durable[NAME]):
        if BLOCK_BYTES <= position < last_batch:
            with pytest.raises(LogDamaged, match=f"segment {NAME} is damaged at offset"):
                WriteAheadLog(MemoryFiles(flipped(durable, NAME, position, 3))).open()


@pytest.mark.slow
@pytest.mark.parametrize("size", [100, 5_000, 9_000])
def test_a_power_loss_during_reset_leaves_the_old_log_or_the_new_one(size: int) -> None:
    """Also if the initial records need several blocks (many removed members)."""
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
    log.open()
    records: list[Record] = [LogEntry(1, 4, EntryKind.COMMAND, b"x"), HardState(4, "a", 1)]
    log.append(records)
    before = len(files.operations)
    base = SnapshotRecord(50, 5, 0, random.Random(1).randbytes(size))
    log.reset(base, HardState(5, "b", 50))
    old = Model().then(records[0]).then(records[1])
    new = Model((50, 5), HardState(5, "b", 50))
    found = []
    for done, image in crash_images(files.operations, random.Random(2), subsets=30):
        if done > before:
            recovered = WriteAheadLog(MemoryFiles(image), segment_bytes=SEGMENT_BYTES).open()
            found.append(Model.of(recovered))
    assert all(state in (old, new) for state in found)
    assert {found[0], found[-1]} == {old, new}


def test_batches_may_end_anywhere_in_a_block() -> None:
    for left in range(60):
        files = MemoryFiles()
        log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
        log.open()
        empty = len(encode(LogEntry(1, 1, EntryKind.COMMAND, b"")))
        data = bytes(BLOCK_BYTES - SYNC_MARKER_BYTES - empty - left)
        entries = [LogEntry(index, 1, EntryKind.COMMAND, data) for index in (1, 2)]
        for entry in entries:
            log.append([entry])
        log.append([])
        image = files.image()
        assert WriteAheadLog(MemoryFiles(image)).open().entries == entries, left
        assert WriteAheadLog(MemoryFiles(after_power_loss(files))).open().entries == entries, left


def test_a_damaged_snapshot_record_after_a_purge_is_no_torn_write() -> None:
    """The log cannot begin without that record, which is in the last batch."""
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
    log.open()
    for index in range(1, 7):
        log.append([LogEntry(index, 1, EntryKind.COMMAND, b"x")])
    for index in (2, 6):  # both in the segment that will be left
        log.append([SnapshotRecord(index, 1), HardState(1, "a", 6)])
        log.purge_before(index)
    (name,) = files.names()
    data = bytearray(after_power_loss(files)[name])
    last_batch = 3 * BLOCK_BYTES
    assert any(data[last_batch : last_batch + BLOCK_BYTES])
    data[last_batch : last_batch + BLOCK_BYTES] = bytes(BLOCK_BYTES)
    with pytest.raises(LogDamaged):
        WriteAheadLog(MemoryFiles({name: bytes(data)})).open()


def test_a_copy_of_a_sync_marker_in_user_data_is_ignored() -> None:
    """A torn write of data that contain a part of another log is not damage."""
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=ROOMY_BYTES)
    log.open()
    kept = LogEntry(1, 1, EntryKind.COMMAND, b"kept")
    log.append([kept])
    lost = LogEntry(2, 1, EntryKind.COMMAND, b"lost")
    begin = 3 * BLOCK_BYTES + SYNC_MARKER_BYTES
    copy = encode_sync_marker(1, 50_000)
    to_block = 4 * BLOCK_BYTES - begin - len(encode(lost)) - len(encode(lost)) + len(lost.data)
    log.append([lost, LogEntry(3, 1, EntryKind.COMMAND, bytes(to_block) + copy)])
    data = bytearray(files.contents[NAME])
    assert data[4 * BLOCK_BYTES :].startswith(copy)
    data[begin : begin + len(encode(lost))] = bytes(len(encode(lost)))
    data[5 * BLOCK_BYTES :] = bytes(len(data) - 5 * BLOCK_BYTES)  # the mark behind the batch
    recovered = WriteAheadLog(MemoryFiles({NAME: bytes(data)})).open()
    assert recovered.entries == [kept]
    assert recovered.torn_bytes > BLOCK_BYTES - SYNC_MARKER_BYTES


def test_records_of_a_torn_write_are_not_recovered_later() -> None:
    """The first sector of the batch was lost, a later one with a complete record was not."""
    files = MemoryFiles()
    log = WriteAheadLog(files, segment_bytes=SEGMENT_BYTES)
    log.open()
    first = LogEntry(1, 1, EntryKind.COMMAND, b"x" * 100)
    stale = LogEntry(2, 1, EntryKind.COMMAND, b"stale")
    log.append([first, stale, HardState(1, "a", 2)])
    data = bytearray(files.contents[NAME])
    begin = 2 * BLOCK_BYTES + SYNC_MARKER_BYTES
    length = len(encode(first))
    data[begin : begin + length] = bytes(length)
    data[3 * BLOCK_BYTES :] = bytes(len(data) - 3 * BLOCK_BYTES)  # the mark behind the batch
    damaged = MemoryFiles({NAME: bytes(data)})
    log = WriteAheadLog(damaged, segment_bytes=SEGMENT_BYTES)
    recovered = log.open()
    assert recovered.entries == []
    assert recovered.torn_bytes > 0
    new = LogEntry(1, 7, EntryKind.COMMAND, b"y" * 100)
    log.append([new])
    again = WriteAheadLog(MemoryFiles(damaged.image()), segment_bytes=SEGMENT_BYTES).open()
    assert again.entries == [new]
    assert again.hard_state == HardState()
