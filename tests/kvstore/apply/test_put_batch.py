"""A batch of puts has the effect and the response of the same puts one by one."""

import random
from contextlib import closing

import pytest

from kvstore.apply import commands
from kvstore.apply.quota import batch_cost, txn_cost
from kvstore.mvcc import blocks
from kvstore.mvcc.putbatch import as_put_batch
from kvstore.mvcc.reader import run_to_end
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.apply.driver import Driver, WatchRecorder

PUTS = [{"request_put": {"key": bytes([number])}} for number in range(5)]


def random_requests(prng, keys):
    yield from (pb.LeaseGrantRequest(ID=id, TTL=60) for id in (1, -2))
    for _ in range(40):
        request, leases = pb.TxnRequest(), prng.choice([[0], [0, 1, -2], [1], [0, 404]])
        for key in prng.sample(keys, prng.randint(4, 40)):
            put = request.success.add().request_put
            put.key, put.lease = key, prng.choice(leases)
            put.value = prng.randbytes(prng.randrange(3))
        assert batch_cost(as_put_batch(request)) == txn_cost(request)
        yield request
        yield pb.DeleteRangeRequest(key=prng.choice(keys), range_end=prng.choice(keys))
    yield pb.LeaseRevokeRequest(ID=1)


@pytest.mark.parametrize("long_keys", [0, 5])
def test_random_batches(tmp_path, monkeypatch, long_keys):
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    keys = [b"%d" % number * (600 if number < long_keys else 1) for number in range(120)]
    requests = list(random_requests(random.Random(long_keys), keys))

    def run(name):
        driver = Driver(tmp_path / name)
        with closing(driver.machine) as machine:
            machine.store.watch_sink = sink = WatchRecorder()
            responses = list(map(driver.call, requests))
            run_to_end(machine.scrub_steps())
            return responses, sink.events, machine.state_hash(), machine.store.operations

    batched = run("batched")
    monkeypatch.setattr(commands, "as_put_batch", lambda _: None)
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
    ],
)
def test_other_transactions_are_no_batch(other):
    request = pb.TxnRequest(success=PUTS)
    assert as_put_batch(request) is not None
    request.MergeFrom(pb.TxnRequest(**other))
    assert as_put_batch(request) is None
