"""Sliced reads, hashes, compaction and defragmentation while entries are applied."""

from __future__ import annotations

import os
import random
from pathlib import Path

import pytest

from consensus.errors import StorageError
from consensus.types import Position
from kvstore.mvcc import reader
from kvstore.mvcc.compaction import compact_slice
from kvstore.mvcc.reader import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.mvccpb_pb2 import Event
from tests.kvstore.apply.driver import Driver, WatchRecorder, keys_of
from tests.waiting import wait_until_sync


def test_a_sliced_range_reads_one_revision(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(reader, "SLICE_S", 0)
    driver.fill(5000)
    expected = driver.range(b"\0", b"\0")
    steps = driver.machine.query_steps(pb.RangeRequest(key=b"\0", range_end=b"\0"))
    next(steps)
    driver.put(b"key-004999", b"changed")
    driver.put(b"key-000000", b"changed")
    driver.put(b"key-002500x", b"new")
    driver.delete(b"key-003", b"key-004")
    driver.compact(driver.machine.store.current_revision)
    for _ in range(20):
        driver.machine.tick()
    assert driver.machine.compacting, "removal must wait for the read"
    driver.machine.commit()
    answer = run_to_end(steps)
    assert answer == expected
    driver.finish_compaction()
    assert len(keys_of(driver.range(b"\0", b"\0"))) == 4001


def test_compaction_continues_after_an_abandoned_read(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(reader, "SLICE_S", 0)
    driver.fill(5000)
    steps = driver.machine.query_steps(pb.RangeRequest(key=b"\0", range_end=b"\0"))
    next(steps)
    steps.close()
    driver.compact(driver.machine.store.current_revision)
    driver.finish_compaction()


def test_hash_kv_does_not_depend_on_the_progress_of_compaction(tmp_path: Path) -> None:
    swept, pending = Driver(tmp_path / "swept"), Driver(tmp_path / "pending")
    for driver in (swept, pending):
        chance = random.Random(5)
        for number in range(600):
            key = b"k%d" % chance.randrange(20)
            if chance.random() < 0.3:
                driver.delete(key)
            else:
                driver.put(key, b"%d" % number)
        driver.compact(driver.machine.store.current_revision - 100)
    swept.finish_compaction()
    assert pending.machine.compacting
    current = swept.machine.store.current_revision
    for revision in (0, current - 100, current - 50, current):
        request = pb.HashKVRequest(revision=revision)
        answers = [run_to_end(driver.machine.query_steps(request)) for driver in (swept, pending)]
        assert answers[0] == answers[1]
        assert answers[0].hash_revision == revision or current
    assert swept.machine.state_hash() == pending.machine.state_hash()
    swept.put(b"k1", b"x")
    assert swept.machine.state_hash() != pending.machine.state_hash()
    for driver in (swept, pending):
        driver.machine.close()


def test_compaction_frees_pages_and_continues_after_a_restart(tmp_path: Path) -> None:
    driver = Driver(tmp_path / "machine")
    for _ in range(10):
        driver.fill(300, b"v" * 1000)
    driver.machine.commit()
    before = driver.machine.db_size_in_use
    driver.compact(driver.machine.store.current_revision)
    compact_slice(driver.machine.store, 0)
    assert driver.machine.compacting
    driver.reopen()
    assert driver.machine.compacting, "the pending removal is remembered"
    driver.finish_compaction()
    driver.machine.commit()
    assert driver.machine.db_size_in_use < before / 4
    driver.put(b"a")
    driver.machine.commit()  # LMDB keeps the pages of the previous commit.
    size = driver.machine.db_size
    for _ in range(3):
        driver.fill(300, b"w" * 1000)
    driver.machine.commit()
    assert driver.machine.db_size <= size * 1.1, "freed pages are not used again"
    driver.machine.close()


def test_a_tombstone_at_the_compact_revision_stays_until_the_next_compaction(
    driver: Driver,
) -> None:
    driver.put(b"a")
    driver.delete(b"a")
    revision = driver.machine.store.current_revision
    driver.put(b"b")
    driver.compact(revision)
    driver.finish_compaction()
    store = driver.machine.store
    events, _ = store.history(revision, b"a", b"", 10, revision)
    assert [event.type for event in events[0][1]] == [Event.DELETE]
    driver.compact(revision + 1)
    driver.finish_compaction()
    assert store.head(b"a") is None


def test_defragmentation_shrinks_the_file_during_writes(tmp_path: Path) -> None:
    driver, twin = Driver(tmp_path / "machine"), Driver(tmp_path / "twin")
    for each in (driver, twin):
        each.call(pb.LeaseGrantRequest(ID=5, TTL=100))
        for _ in range(5):
            each.fill(400, b"v" * 1000)
        each.put(b"leased" * 300, b"v", lease=5)
        each.compact(each.machine.store.current_revision - 20)
        each.finish_compaction()
        each.machine.commit()
    sink = driver.machine.store.watch_sink = WatchRecorder()
    machine = driver.machine
    before = machine.db_size
    frozen = machine.snapshot()
    content = b"".join(frozen.chunks())
    number = 0
    for number, future in enumerate(machine.defragment_steps()):
        if future is not None:
            future.result()
        for each in (driver, twin):
            each.put(b"key-%06d" % (number % 400), b"during")
        if number % 5 == 0:
            machine.tick()
    assert b"".join(frozen.chunks()) == content, "a snapshot keeps the replaced file"
    frozen.release()
    assert machine.db_size < before / 2
    assert machine.state_hash() == twin.machine.state_hash()
    assert machine.position() == twin.machine.position()
    assert len(sink.calls) == number + 1, "each write notifies the sink once"
    assert keys_of(driver.range(b"leased" * 300)) == [b"leased" * 300]
    driver.reopen()
    assert driver.machine.state_hash() == twin.machine.state_hash()
    assert sorted(os.listdir(driver.directory)) == ["state.mdb", "state.mdb-lock"]
    for each in (driver, twin):
        each.machine.close()


def test_defragmentation_is_cancelled_when_the_state_is_replaced(driver: Driver) -> None:
    driver.fill(3000, b"v" * 1000)
    steps = driver.machine.defragment_steps()
    next(steps)
    driver.machine.discard()
    with pytest.raises(StorageError, match="replaced meanwhile"):
        run_to_end(steps)
    assert driver.machine.position() == Position()
    files = {"state.mdb", "state.mdb-lock", "state.mdb.discarded"}
    wait_until_sync(lambda: {*os.listdir(driver.directory)} == files, 30)


def test_hash_kv_before_the_first_write_is_that_of_etcd(driver: Driver) -> None:
    assert run_to_end(driver.machine.query_steps(pb.HashKVRequest())).hash == 1084519789
    driver.put(b"a")
    assert run_to_end(driver.machine.query_steps(pb.HashKVRequest(revision=1))).hash == 1084519789


def test_the_size_includes_uncommitted_pages(driver: Driver) -> None:
    driver.put(b"a", bytes(500_000))
    assert driver.machine.db_size >= driver.machine.db_size_in_use > 500_000


def test_reads_of_newer_revisions_do_not_delay_compaction(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(reader, "SLICE_S", 0)
    driver.fill(600)
    driver.fill(600)
    driver.compact(driver.machine.store.current_revision)
    requests = pb.RangeRequest(key=b"\0", range_end=b"\0"), pb.HashKVRequest()
    expected = [run_to_end(driver.machine.query_steps(each)) for each in requests]
    reads = [driver.machine.query_steps(each) for each in requests]
    for steps in reads:
        next(steps)
    for _ in range(100):
        driver.machine.tick()
    assert not driver.machine.compacting
    assert [run_to_end(steps) for steps in reads] == expected


def test_sliced_reads_continue_after_a_defragmentation(driver: Driver, monkeypatch) -> None:
    monkeypatch.setattr(reader, "SLICE_S", 0)
    machine = driver.machine
    driver.call(pb.LeaseGrantRequest(ID=5, TTL=100))
    for number in range(5):
        driver.put(b"k%d" % number, lease=5)
    for start in (lambda: machine.query_steps(pb.HashKVRequest()), machine.lessor.keys_steps):
        steps = start()
        next(steps)
        run_to_end(machine.defragment_steps())
        assert run_to_end(steps) == run_to_end(start())
