"""Consecutive single puts have the effects and the responses of the same commands one by one."""

import random
from collections import UserList
from contextlib import closing

import pytest

from consensus.types import Entry
from kvstore.apply import single_puts
from kvstore.apply.machine import KVStateMachine
from kvstore.apply.single_puts import single_put
from kvstore.mvcc import blocks
from kvstore.mvcc.reader import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from tests.kvstore.apply.driver import WatchRecorder
from tests.kvstore.apply.random_puts import UPDATE, random_command


def random_log(prng, keys):
    yield from (Command(lease_grant={"ID": id, "TTL": 60}) for id in (1, -2))
    for number in range(1500):
        yield random_command(prng, keys)
        if number % 300 == 299:
            yield Command(delete_range={"key": b"1", "range_end": b"5"})
        if number in (1000, 1020, 1100, 1120):
            action = pb.AlarmRequest.DEACTIVATE if number % 100 else pb.AlarmRequest.ACTIVATE
            yield Command(alarm={"action": action, "alarm": pb.NOSPACE + (number > 1020)})
    yield Command(lease_revoke={"ID": 1})


@pytest.mark.parametrize(("key_count", "watched"), [(3, True), (100, True), (100, False)])
@pytest.mark.slow_variants
def test_random_commands(tmp_path, monkeypatch, key_count, watched):
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    monkeypatch.setattr(single_puts, "RUN_BYTES_MAX", 1000)
    keys = [b"%d" % number * (1 if number else 600) for number in range(key_count)]
    log = [each.SerializeToString() for each in random_log(random.Random(key_count), keys)]
    entries = [Entry(1, index, 0, command) for index, command in enumerate(log, 1)]
    assert sum(single_put(command) is not None for command in log) > 1000

    def run(name):
        with closing(KVStateMachine(tmp_path / name)) as machine:
            sink, responses = WatchRecorder(), []
            machine.store.watch_sink = sink if watched else None
            monkeypatch.setattr(machine.persistence, "poll", lambda: None)
            for start in range(0, len(entries), 50):
                if start % 200 == 100:  # The next entries are applied during a commit.
                    machine.store.begin_commit(sync=False)
                elif start % 200 == 0:
                    machine.store.commit()
                responses += machine.apply_batch(entries[start : start + 50])
            machine.store.commit()
            run_to_end(machine.scrub_steps())
            store = machine.store
            counters = store.operations, store.key_count, store.written_bytes, store.state.position
            return responses, sink.events, machine.state_hash(), counters

    together = run("together")
    monkeypatch.setattr(single_puts, "single_put", lambda _: None)
    assert together == run("one by one")


def test_other_commands_are_read_a_bounded_number_of_times(tmp_path):
    class Counting(UserList):
        reads = 0

        def __getitem__(self, at):
            self.reads += 1
            return self.data[at]

    delete = Command(delete_range={"key": b"k"}).SerializeToString()
    entries = Counting(Entry(1, index, 0, delete) for index in range(1, 501))
    with closing(KVStateMachine(tmp_path)) as machine:
        assert len(machine.apply_batch(entries)) == 500
    assert entries.reads < 5 * 500


def test_an_update_of_kubernetes_is_a_single_put():
    condition = pb.Compare.MOD, pb.Compare.EQUAL, 1000
    assert single_put(UPDATE.SerializeToString()) == (b"key", b"value", -1000, condition)


@pytest.mark.parametrize(
    "command",
    [
        {},
        {"put": {"value": b"v"}},
        {"put": {"key": b"k", "ignore_value": True}},
        {"put": {"key": b"k"}, "caller": {"user": "root"}},
        {"txn": {"success": [{"request_put": {"key": b"k"}}]}},
        {"txn": {"compare": [{"key": b"k", "version": 0}], "success": [{}]}},
    ],
)
def test_other_commands_are_no_single_puts(command):
    assert single_put(Command(**command).SerializeToString()) is None
