"""Records have protobuf's bytes, and the functions for many rows notice each damaged one."""

import random
from contextlib import closing

import lmdb
import pytest

from kvstore.mvcc import records
from kvstore.mvcc.batches import read_payloads, read_rows
from kvstore.mvcc.records import REVISION, Damaged
from kvstore.pb.fields import varint
from kvstore.pb.mvccpb_pb2 import KeyValue


def history(prng, length, deletions=0.1):
    """Yield the name, the record, the head and the expected pair of each change of one key."""
    key, head, pair = prng.randbytes(prng.choice([1, 20, 127, 128, 600])), None, KeyValue()
    for _ in range(length):
        main = pair.mod_revision + prng.choice([1, 1, 200, pair.mod_revision // 4 + 1])
        name = REVISION.pack(main, prng.choice([0, 1, 2**32 - 1]))
        if pair.version and prng.random() < deletions:
            value, pair = None, KeyValue(key=key, mod_revision=main)
        else:
            value = prng.randbytes(prng.choice([0, 1, 127, 128, 5000, 16384]))
            pair = KeyValue(
                key=key,
                create_revision=pair.create_revision or main,
                mod_revision=main,
                version=pair.version + 1,
                value=value,
                lease=prng.choice([0, 1, -1, 2**63 - 1, -(2**63)]),
            )
        record, head = records.encode_change(key, value, pair.lease, main, name, head)
        yield name, record, head, pair


def damaged(prng, stored):
    if prng.random() < 0.3:
        return stored[: prng.randrange(18)]
    changed = bytearray(stored)
    changed[prng.randrange(len(changed))] ^= 1 << prng.randrange(8)
    return bytes(changed)


def test_varints_are_those_of_protobuf():
    around = [2**bits + step for bits in range(1, 63) for step in (-1, 0, 1)]
    for number in [*range(1, 20_000, 7), *around, *(-each for each in around), -(2**63)]:
        assert varint(number) == KeyValue(lease=number).SerializeToString()[1:]


@pytest.mark.parametrize(("seed", "deletions"), [(0, 0), (1, 0.1), (2, 0.1), (3, 0.5)])
def test_records_and_heads_have_the_fields_of_their_pair(seed, deletions):
    previous = (0, 0)
    for name, stored, encoded_head, pair in history(random.Random(seed), 300, deletions):
        record, head = (
            records.decode_record(name, stored),
            records.decode_head(pair.key, encoded_head),
        )
        assert record.payload == records.payloads_of([stored])[0] == pair.SerializeToString()
        assert (record.previous_main, record.previous_sub) == previous
        previous = REVISION.unpack(name)
        fields = pair.create_revision, pair.version, pair.lease
        assert head[:6] == (not pair.version, *previous, *fields)


def test_a_damaged_record_or_head_is_not_decoded():
    prng = random.Random(1)
    for name, record, head, pair in history(prng, 200):
        for decode in records.decode_record, records.decode_live_payload:
            with pytest.raises(Damaged):
                decode(name, damaged(prng, record))
        with pytest.raises(Damaged):
            records.decode_head(pair.key, damaged(prng, head))


@pytest.fixture
def cursor(tmp_path):
    with closing(lmdb.open(str(tmp_path), sync=False)) as env, env.begin(write=True) as txn:
        yield txn.cursor()


def within(values, bytes_max):
    """Return how many values are read: up to the first one that exceeds the limit."""
    return sum(sum(map(len, values[:at])) <= bytes_max for at in range(len(values)))


def test_batches_stop_at_their_limits_and_at_each_damaged_row(cursor):
    prng, rows, payloads, bad = random.Random(1), {}, {}, set()
    for name, record, _, pair in history(prng, 100, deletions=0.03):
        if prng.random() < 0.04:
            record = damaged(prng, record)
            bad.add(name)
        elif pair.version:
            payloads[name] = pair.SerializeToString()
        rows[name] = record
    cursor.putmulti(rows.items())
    bounds, outcomes = [b"\0", b"\xff", *rows], set()
    for _ in range(500):
        start, end = prng.choice(bounds), prng.choice([None, None, *prng.sample(bounds, 2)])
        rows_max, bytes_max = prng.randint(1, 30), prng.choice([0, 5000, 2**20])
        following = [name for name in rows if name >= start][:rows_max]
        following = following[: within([rows[name] for name in following], bytes_max)]
        names = [name for name in following if end is None or name < end]
        values = [rows[name] for name in names]
        if bad.intersection(following[: len(names) + 1]):  # with the row that ends the range
            outcomes.add("damaged rows")
            with pytest.raises(Damaged, match="checksum"):
                read_rows(cursor, "revision", start, end, rows_max, bytes_max)
        else:
            outcomes.add(full := len(names) == rows_max or sum(map(len, values)) > bytes_max)
            found = read_rows(cursor, "revision", start, end, rows_max, bytes_max)
            assert found == (names, values, full)

        names = prng.choices(bounds, k=prng.randrange(12))
        read = names[: within([rows.get(name, b"") for name in names], bytes_max)]
        if payloads.keys() >= {*read}:
            assert read_payloads(cursor, names, bytes_max) == [payloads[name] for name in read]
        else:
            with pytest.raises(Damaged) as raised:
                read_payloads(cursor, names, bytes_max)
            outcomes.update(each for each in ("missing", "tombstone") if each in str(raised.value))
    assert outcomes == {"damaged rows", True, False, "missing", "tombstone"}
