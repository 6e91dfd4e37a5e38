"""The records of keyed calls in snapshots: 0.2.0 wrote them without a checksum of the types."""

import json
import zlib

import pytest

from consensus import IdempotencyKeyReused
from consensus.services.deduplication import headers
from consensus.services.deduplication.records import CallRecords
from consensus.statemachine import run_steps

WITHOUT_TYPES = b"""\
["evicted",[-4611686018427387904,-4611686018427387904]]
["keys",[["8254c329a92850f6d539dd376f4816ee",[7,1000,2441188479]]]]
["results",[[7,""]]]
"""
WITH_TYPES = b"""\
["evicted",[-4611686018427387904,-4611686018427387904]]
["keys",[["8254c329a92850f6d539dd376f4816ee",[7,1000,2441188479]]]]
["types",[["8254c329a92850f6d539dd376f4816ee",520708115]]]
["results",[[7,""]]]
"""


@pytest.mark.parametrize(
    ("stored", "other_type"), [(WITHOUT_TYPES, int), (WITH_TYPES, IdempotencyKeyReused)]
)
def test_a_stored_key_is_never_applied_again(stored, other_type):
    def repeat(kind):
        call = b'{"values":{"item":{"$":"%s","$":[1]}},"method":"put"}' % kind
        return records.admit(headers.keyed("k", b""), 8, 2000, "shelf", call)

    records = CallRecords()
    run_steps(records.load_steps([stored]))
    assert (repeat(b"set"), type(repeat(b"frozenset"))) == (7, other_type)
    assert b"".join(records.snapshot().chunks()) == stored


def test_a_reused_key_is_refused_before_the_activation():
    records = CallRecords()
    records.time.release = (0, 12)
    run_steps(records.load_steps([WITH_TYPES]))
    result = records.admit(headers.keyed("k", b""), 8, 2000, "shelf", b"other")
    assert result == {"refused": "the idempotency key was used for another call"}


def test_the_digest_of_a_key_in_a_snapshot_of_0_13():
    lines = [["digests", [1000, 1, first, [""] * 64]] for first in range(0, 4096, 64)]
    lines[27][1][3][46] = "glTDKakoUA=="  # bucket 1774 has the key "k"
    stored = WITH_TYPES.splitlines(keepends=True)[0]
    stored += b"".join(json.dumps(each, separators=(",", ":")).encode() + b"\n" for each in lines)
    records = CallRecords()
    run_steps(records.load_steps([stored]))
    assert b"".join(records.snapshot().chunks()) == stored
    assert "applied before" in records.admit(headers.keyed("k", b""), 8, 2000, "", b"")["$unknown"]
    assert records.admit(headers.keyed("j", b""), 9, 2000, "", b"") == 9


@pytest.mark.parametrize(
    "arguments",
    [{}, {"z": 1, "é": '"', "a": None}, {"a": True, "b": 1e22, "c": float("nan")}, {"a": [1, {}]}],
    ids=str,
)
def test_the_checksum_of_a_call_is_that_of_its_sorted_json(arguments):
    call, records = json.dumps({"args": arguments, "method": "put"}).encode(), CallRecords()
    records.admit(headers.keyed("k", b""), 8, 2000, "shelf", call)
    checksum = zlib.crc32(json.dumps(["shelf", "put", arguments], sort_keys=True).encode())
    assert b"[8,2000,%d]" % checksum in b"".join(records.snapshot().chunks())
