"""Each C function has the results and the errors of its Python function."""

import os
import random
import sys
from contextlib import closing, suppress

import lmdb
import pytest
from google.protobuf.message import DecodeError

from kvstore.apply.single_puts import PUT, TXN, single_put
from kvstore.etcdsnapshot import bbolt_writer, exporting
from kvstore.mvcc import batches, compaction, putbatch, records
from kvstore.mvcc.records import REVISION
from kvstore.mvcc.speedups import EXTENSION
from kvstore.pb.etcdserverpb_pb2 import TxnRequest
from tests.kvstore.apply.random_puts import UPDATE, mutated, random_command


@pytest.fixture(autouse=True)
def extension():
    if EXTENSION is None:
        assert os.environ.get("RAFTYARD_NO_EXTENSIONS") or not os.environ.get("CI"), "not built"
        pytest.skip("the C extension is not built, or is disabled")


def outcome(function, *arguments):
    try:
        return function(*arguments)
    except Exception as error:
        return type(error), str(error)


def compare(function, *arguments):
    found = outcome(function, *arguments)
    assert found == outcome(function.__self__, *arguments)
    return found


def history(prng, length):
    """Yield the name, the record and the head of each change of one key."""
    key, head, main = prng.randbytes(prng.choice([1, 20, 127, 128, 600])), None, 1
    for _ in range(length):
        main += prng.choice([1, 200, 2**50])
        name = REVISION.pack(main, prng.choice([0, 1, 2**32 - 1]))
        value = prng.randbytes(prng.choice([0, 1, 7, 8, 127, 128, 5000, 16384]))
        lease = prng.choice([0, 1, -1, 2**63 - 1, -(2**63)])
        if head and records.is_live(head) and prng.random() < 0.1:
            value, lease = None, 0
        record, head = compare(records.encode_change, key, value, lease, name, head)
        yield name, record, head


def damaged(prng, stored):
    if prng.random() < 0.5:
        return stored[: prng.randrange(20)]
    changed = bytearray(stored)
    changed[prng.randrange(len(changed))] ^= 1 << prng.randrange(8)
    return bytes(changed)


@pytest.mark.parametrize("seed", range(4))
def test_records_and_heads(seed):
    prng = random.Random(seed)
    names, stored, heads = zip(*history(prng, 300), strict=True)
    for name, record in zip(names, stored, strict=True):
        short = records.add_checksum(name, prng.randbytes(prng.randrange(40)))
        for value in (record, damaged(prng, record), short):
            compare(records.verify_checksum, "revision", name, value)
            compare(records.decode_live_payload, name, value)
    for before in names[::50]:
        assert None in compare(records.live_names, list(heads), before)
        compare(compaction.removable, list(names), list(stored), before)
        compare(compaction.removable, list(names), [each[:20] for each in stored], before)
        keys = [bytes(prng.choice([1, 100, 128, 20_000])) for _ in heads]
        for start, wanted in ((0, 1000), (3, 20), (299, 1), (300, 1), (0, 0)):
            compare(batches.key_pairs, keys, list(heads), REVISION.unpack(before)[0], start, wanted)
    items = compare(exporting.etcd_items, list(names), list(stored))
    compare(exporting.etcd_items, list(names), [damaged(prng, each) for each in stored])
    full = [(b"k", bytes(2023))] * 3
    for some in ([], items[:1], items, full):
        assert len(compare(bbolt_writer.pack_leaves, some, seed % 2, 7)[0]) % 4096 == 0


def test_puts_of_a_transaction():
    prng = random.Random(1)
    for _ in range(3000):
        request = TxnRequest()
        for _ in range(prng.randint(1, 3)):
            put = request.success.add().request_put
            put.key, put.value = b"k", bytes(prng.choice([0, 0, 1, 128]))
            put.lease = prng.choice([0, 1, -1, 2**63 - 1, -(2**63)])
        assert len(compare(putbatch.plain_puts, request)) == 3
        with suppress(DecodeError):  # Changed bits give options, other operations, unknown fields.
            other = TxnRequest.FromString(damaged(prng, request.SerializeToString()))
            compare(putbatch.plain_puts, other)
        request.success.add(
            request_delete_range={"key": b"a", "range_end": prng.choice([b"", b"b"])}
        )
        assert compare(putbatch.plain_writes, request)[-1][2] is None
        with suppress(DecodeError):
            other = TxnRequest.FromString(damaged(prng, request.SerializeToString()))
            compare(putbatch.plain_writes, other)


@pytest.mark.slow_variants
@pytest.mark.parametrize("seed", range(int(os.environ.get("FUZZ_SEEDS", 2))))
def test_single_puts_from_the_network(seed):
    prng, accepted = random.Random(seed), 0
    for _ in range(10_000):
        command = random_command(prng, [b"k", b"key", bytes(130)])
        compare(single_put, command.SerializeToString())
        # As in the server, the outer length is right, whatever the client sends.
        field, request = prng.choice([(PUT, command.put), (TXN, command.txn)])
        payload = mutated(prng, request.SerializeToString())
        found = compare(single_put, field[len(payload)] + payload)
        accepted += found is not None
        compare(single_put, mutated(prng, command.SerializeToString()))
    assert accepted > 100


@pytest.mark.parametrize(
    "put", ["0a016b1200", "0a016b1800", "0a81006b", "0a016b188100", "0a016b18" + "ff" * 9 + "7f"]
)
def test_single_puts_with_another_encoding(put):
    assert compare(single_put, PUT[len(put) // 2] + bytes.fromhex(put)) is None


@pytest.fixture
def cursor(tmp_path):
    with closing(lmdb.open(str(tmp_path), sync=False)) as env, env.begin(write=True) as txn:
        yield txn.cursor()


def read_randomly(prng, cursor, names):
    start, end = prng.choice(names), prng.choice([None, b"", *names])
    size = prng.choice([0, 5000, 2**20])
    compare(batches.read_rows, cursor, "revision", start, end, prng.randint(1, 30), size)
    compare(batches.read_pairs, cursor, prng.choices(names, k=prng.randrange(8)), size)


@pytest.mark.parametrize("damage", [0, 0.05])
def test_batches(cursor, damage):
    prng, names = random.Random(1), [b"\0", b"\xff"]
    for name, record, _ in history(prng, 100):
        cursor.put(name, damaged(prng, record) if prng.random() < damage else record)
        names.append(name)
    for _ in range(500):
        read_randomly(prng, cursor, names)


def test_usual_input_needs_no_fallback_and_leaks_nothing(cursor):
    name = REVISION.pack(2, 0)
    record, head = records.encode_change(b"key", b"value", 0, name, None)
    cursor.put(name, record)
    for function, arguments in {
        "verify_checksum": ("revision", name, record),
        "decode_live_payload": (name, record),
        "encode_change": (b"key", bytes(5000), 7, name, head),
        "live_names": ([head], REVISION.pack(3, 0)),
        "plain_puts": (TxnRequest(success=[{"request_put": {"key": b"key", "lease": -1000}}]),),
        "key_pairs": ([name], [head], 5, 0, 1),
        "etcd_items": ([name], [record]),
        "pack_leaves": ([(name, record)], 0, 1000),
        "plain_writes": (TxnRequest(success=[{"request_put": {"key": b"key", "lease": -1000}}]),),
        "single_put": (UPDATE.SerializeToString(),),
        "removable": ([name], [records.encode_change(b"key", None, 0, name, head)[0]], b"\1" * 12),
        "read_rows": (cursor, "revision", name, None, 5, 100),
        "read_pairs": (cursor, [name, name], 100),
    }.items():
        call = EXTENSION.bind(function, None)
        blocks, references = sys.getallocatedblocks(), sys.getrefcount(name)
        for _ in range(10_000):
            assert call(*arguments)
        assert sys.getallocatedblocks() - blocks < 5000, function
        assert sys.getrefcount(name) == references
