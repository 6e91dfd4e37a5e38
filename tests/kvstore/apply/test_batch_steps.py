"""A batch pauses between its entries, and each pause has the state after one of them."""

from __future__ import annotations

import pytest

from consensus.types import Entry
from kvstore.apply import machine as machine_module
from kvstore.mvcc.steps import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from tests.kvstore.apply.driver import Driver, WatchRecorder, keys_of

KEYS = [b"%02d" % number for number in range(20)]


@pytest.fixture(autouse=True)
def every_entry_is_slow(monkeypatch):
    monkeypatch.setattr(machine_module, "APPLY_SLICE_S", -1)


@pytest.fixture
def expected_hash(tmp_path):
    other = Driver(tmp_path / "other")
    other.machine.apply_batch(entries())
    yield other.machine.state_hash()
    other.machine.close()


def entries():
    commands = (Command(put=pb.PutRequest(key=key)) for key in KEYS)
    return [Entry(1, index, 0, each.SerializeToString()) for index, each in enumerate(commands, 1)]


def test_reads_watches_snapshots_and_commits_agree_in_each_pause(driver, tmp_path):
    machine, copy, pauses = driver.machine, Driver(tmp_path / "copy"), 0
    machine.store.watch_sink = watches = WatchRecorder()
    for pauses, _ in enumerate(machine.apply_steps(entries()), 1):
        assert keys_of(driver.range(b"\0", b"\0")) == KEYS[:pauses]
        assert [events[0].kv.key for _, events in watches.events] == KEYS[:pauses]
        if pauses % 7 == 1:
            snapshot = machine.snapshot()
            copy.machine.restore(b"".join(snapshot.chunks()))
            snapshot.release()
            assert keys_of(copy.range(b"\0", b"\0")) == KEYS[:pauses]
            assert copy.machine.position().index == machine.position().index == pauses
    copy.machine.close()
    assert pauses == len(KEYS) - 1


def test_a_member_that_stops_in_a_pause_continues_after_it(driver, expected_hash):
    steps = driver.machine.apply_steps(entries())
    for _ in range(3):
        next(steps)
    steps.close()
    driver.reopen()
    assert driver.machine.position().index == 3
    driver.machine.apply_batch(entries()[3:])
    assert driver.machine.state_hash() == expected_hash


def test_a_defragmentation_that_replaces_the_file_in_a_pause_loses_nothing(driver, expected_hash):
    machine = driver.machine
    steps, defragmenting = machine.apply_steps(entries()), machine.defragment_steps()
    next(steps)
    next(defragmenting)
    next(steps)
    while machine.persistence.replacing is None:
        next(defragmenting, None)
        if machine._backlog is None:
            break
    assert len(run_to_end(steps)) == len(KEYS)
    run_to_end(defragmenting)
    assert machine.state_hash() == expected_hash
