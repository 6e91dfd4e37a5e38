"""A transaction of puts and deletes has the same effect as a batch and one by one."""

import random
from unittest.mock import patch

from kvstore.apply import commands
from kvstore.mvcc import blocks, validate
from kvstore.mvcc.putbatch import as_write_batch
from kvstore.mvcc.steps import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.apply.driver import Driver, WatchRecorder


def operation(prng):
    number = prng.randrange(90)
    key = b"%02d" % number + b"long" * 150 * (number % 20 == 0)
    if prng.random() < 0.6:
        return {"request_put": {"key": key, "lease": prng.choice([0, 1, 2] * 20 + [3])}}
    ends = [b"", *(b"%02d" % (number + step) for step in (1, 4, 9))] * 9 + [b"\0", b"0"]
    return {"request_delete_range": {"key": key, "range_end": prng.choice(ends)}}


def test_random_transactions(driver, tmp_path, monkeypatch):
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    monkeypatch.setattr(commands, "SLICED_WRITE_KEYS", 20)
    prng, twin, batches = random.Random(1), Driver(tmp_path / "twin"), 0
    for each in (driver, twin):
        each.machine.store.watch_sink = WatchRecorder()
        for lease in (1, 2):
            each.call(pb.LeaseGrantRequest(ID=lease, TTL=100))
    for _ in range(400):
        request = pb.TxnRequest(success=[operation(prng) for _ in range(prng.randint(4, 7))])
        batches += as_write_batch(request) is not None
        with (
            patch.object(commands, "as_write_batch", lambda _: None),
            patch.object(validate, "as_write_batch", lambda _: None),
        ):
            expected = twin.call(request)
        assert driver.call(request) == expected
    assert batches > 150
    store, other = driver.machine.store, twin.machine.store
    assert (store.watch_sink.events, store.operations) == (
        other.watch_sink.events,
        other.operations,
    )
    assert driver.machine.state_hash() == twin.machine.state_hash()
    run_to_end(driver.machine.scrub_steps())
    twin.machine.close()
