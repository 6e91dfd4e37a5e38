"""A transaction of puts and deletes has the same effect as a batch and one by one."""

import random
from contextlib import closing

import pytest

from kvstore.apply import commands
from kvstore.apply.quota import batch_cost, txn_cost
from kvstore.mvcc import blocks
from kvstore.mvcc.steps import run_to_end
from kvstore.mvcc.validate import validate_txn
from kvstore.mvcc.write_batch import as_write_batch
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.apply.driver import Driver, WatchRecorder

PUTS = [{"request_put": {"key": bytes([number])}} for number in range(5)]


def operation(prng):
    number = prng.randrange(90)
    key = b"%02d" % number + b"long" * 150 * (number % 20 == 0)
    if prng.random() < 0.6:
        return {"request_put": {"key": key, "lease": prng.choice([0, 1, -2] * 20 + [3])}}
    ends = [b"", *(b"%02d" % (number + step) for step in (1, 4, 9))] * 9 + [b"\0", b"0"]
    return {"request_delete_range": {"key": key, "range_end": prng.choice(ends)}}


def puts_and_deletes(prng):
    for _ in range(400):
        yield pb.TxnRequest(success=[operation(prng) for _ in range(prng.randint(4, 7))])


def many_puts(prng, long_keys=0):
    keys = [b"%d" % number * (600 if number < long_keys else 1) for number in range(120)]
    for _ in range(40):
        request, leases = pb.TxnRequest(), prng.choice([[0], [0, 1, -2], [1], [0, 404]])
        for key in prng.sample(keys, prng.randint(4, 40)):
            put = request.success.add().request_put
            put.key, put.lease = key, prng.choice(leases)
            put.value = prng.randbytes(prng.randrange(3))
        yield request
        yield pb.DeleteRangeRequest(key=prng.choice(keys), range_end=prng.choice(keys))


def many_long_puts(prng):
    return many_puts(prng, long_keys=5)


@pytest.mark.parametrize("writes", [puts_and_deletes, many_puts, many_long_puts])
def test_random_transactions(tmp_path, monkeypatch, writes):
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    monkeypatch.setattr(commands, "SLICED_WRITE_KEYS", 20)
    grants = [pb.LeaseGrantRequest(ID=id, TTL=100) for id in (1, -2)]
    requests = [*grants, *writes(random.Random(1)), pb.LeaseRevokeRequest(ID=1)]
    txns = [each for each in requests if isinstance(each, pb.TxnRequest)]
    batches = [(txn, batch) for txn in txns if (batch := as_write_batch(txn))]
    assert len(batches) > 0.375 * len(txns)
    for txn, batch in batches:  # The server relies on both.
        assert validate_txn(txn) is None
        assert batch_cost(batch) == txn_cost(txn)

    def run(name):
        driver = Driver(tmp_path / name)
        with closing(driver.machine) as machine:
            machine.store.watch_sink = sink = WatchRecorder()
            responses = list(map(driver.call, requests))
            run_to_end(machine.scrub_steps())
            return responses, sink.events, machine.state_hash(), machine.store.operations

    batched = run("batched")
    monkeypatch.setattr(commands, "as_write_batch", lambda _: None)
    assert batched == run("single")


@pytest.mark.parametrize(
    "other",
    [
        {"compare": [{"key": b"a"}]},
        {"failure": PUTS},
        {"success": PUTS[:1]},
        {"success": [{}]},
        {"success": [{"request_range": {"key": b"a"}}]},
        {"success": [{"request_put": {"value": b"a"}}]},
        {"success": [{"request_put": {"key": b"a", "prev_kv": True}}]},
        {"success": [{"request_put": {"key": b"a", "ignore_value": True}}]},
        {"success": [{"request_put": {"key": b"a", "ignore_lease": True}}]},
        {"success": [{"request_delete_range": {"key": b"a", "prev_kv": True}}]},
        {"success": [{"request_delete_range": {"key": b"\1"}}]},
    ],
)
def test_other_transactions_are_no_batch(other):
    request = pb.TxnRequest(success=PUTS)
    assert as_write_batch(request) is not None
    request.MergeFrom(pb.TxnRequest(**other))
    assert as_write_batch(request) is None
