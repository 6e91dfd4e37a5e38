"""The machine of a server applies, reads and takes snapshots while a commit waits for the disk."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from pathlib import Path

import lmdb
import pytest

from consensus.errors import StorageError
from consensus.runtime import failpoints
from consensus.types import Entry
from kvstore.apply import commands, persistence
from kvstore.mvcc.steps import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from tests.kvstore.apply.driver import Driver, keys_of

ALL = (b"\0", b"\0")


@pytest.fixture
def disk(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> Iterator[threading.Event]:
    """Commits wait until the event is set. The key ``a`` is durable."""
    driver.put(b"a")
    driver.machine.persistence.use_background()
    works = threading.Event()
    monkeypatch.setattr(failpoints, "hit", lambda _: works.wait(60))
    monkeypatch.setattr(persistence, "COMMIT_INTERVAL_S", 0)
    yield works
    works.set()


def start(driver: Driver, *batch: Command):
    numbered = enumerate(batch, driver.index + 1)
    driver.index += len(batch)
    return driver.machine.apply_steps([Entry(1, n, 0, c.SerializeToString()) for n, c in numbered])


def test_the_store_is_usable_and_reports_only_what_is_synced(driver, disk, tmp_path: Path) -> None:
    machine = driver.machine
    driver.put(b"b")
    machine.tick()
    driver.put(b"c")
    driver.delete(b"a")
    frozen, expected = machine.snapshot(), machine.state_hash()
    driver.put(b"d")
    assert keys_of(driver.range(*ALL)) == [b"b", b"c", b"d"]
    assert machine.position().index == 1
    assert not machine.store.backend.committing.done()
    disk.set()
    run_to_end(machine.persistence.wait_idle_steps())
    assert machine.position().index == 2
    other = Driver(tmp_path / "other").machine
    other.restore(b"".join(frozen.chunks()))
    assert (other.state_hash(), other.position().index) == (expected, 4)
    frozen.release()
    other.close()
    driver.reopen()
    assert keys_of(driver.range(*ALL)) == [b"b", b"c", b"d"]


def test_entries_wait_when_two_commits_are_in_memory(driver, disk, monkeypatch) -> None:
    monkeypatch.setattr(persistence, "COMMIT_RECORDS", 5)
    steps = start(driver, *(Command(put=pb.PutRequest(key=b"k%d" % n)) for n in range(30)))
    assert next(filter(None, steps)) is next(steps)
    assert driver.range(b"k", b"l").count == 10
    disk.set()
    assert len(run_to_end(steps)) == driver.range(b"k", b"l").count == 30


def test_a_large_write_is_visible_after_its_commit(driver, disk, monkeypatch) -> None:
    monkeypatch.setattr(commands, "SLICED_WRITE_KEYS", -1)
    steps = start(driver, Command(delete_range=pb.DeleteRangeRequest(key=b"a", range_end=b"z")))
    commit = next(filter(None, steps))
    disk.set()
    commit.result()
    driver.machine.tick()
    assert keys_of(driver.range(*ALL)) == [b"a"]
    defragmenting = driver.machine.defragment_steps()
    next(defragmenting)
    assert run_to_end(steps)[0].deleted == 1
    run_to_end(defragmenting)
    assert keys_of(driver.range(*ALL)) == []
    assert driver.machine.position().index == 2


def test_nothing_is_applied_after_a_failed_commit(driver, disk, monkeypatch) -> None:
    def fail(_: str) -> None:
        raise lmdb.DiskError("No space left on device")

    monkeypatch.setattr(failpoints, "hit", fail)
    driver.put(b"b")
    for action in (driver.machine.commit, driver.machine.tick, lambda: driver.put(b"c")):
        with pytest.raises(StorageError, match="No space left"):
            action()
    assert driver.machine.position().index == 1
