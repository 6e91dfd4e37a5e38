"""Reads of the history share one pass over its records."""

from __future__ import annotations

import random
from typing import Any

import pytest

from kvstore.mvcc import history_index, reader
from kvstore.mvcc.records import REVISION, Damaged, verify_checksum
from kvstore.watch import WatchHub, history
from tests.kvstore.apply.driver import Driver, WatchRecorder
from tests.kvstore.watch.fakes import Client, header


@pytest.fixture
def decoded(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The names of the records that were read; runs are small."""
    names = []

    def recording(table: str, name: bytes, stored: bytes) -> Any:
        if table == "revision":
            names.append(name)
        return verify_checksum(table, name, stored)

    monkeypatch.setattr(history_index, "RUN_RECORDS", 8)
    for module in (history_index, reader):
        monkeypatch.setattr(module, "verify_checksum", recording)
    return names


def test_reads_of_different_keys_and_revisions_share_a_pass(
    driver: Driver, decoded: list[bytes]
) -> None:
    driver.fill(200)
    for number in reversed(range(200)):
        found, _ = driver.machine.store.history(
            number + 1, b"key-%06d" % number, b"key-%06dz" % number, 1000, 201
        )
        assert [revision for revision, _ in found] == [number + 2]
    assert len(decoded) == 2 * 200, "once for the index, and once for its event"


@pytest.mark.usefixtures("decoded")
def test_random_reads_with_a_small_cache(driver: Driver, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history_index, "CACHED_BYTES_MAX", 6000)
    real, chance = driver.machine.store, random.Random(1)
    sink = real.watch_sink = WatchRecorder()
    for turn in range(1, 500):
        key, end = sorted(b"%02d" % number for number in chance.sample(range(40), 2))
        driver.put(key) if turn % 30 else driver.delete(b"0", b"9")
        if turn % 150 == 0:
            driver.compact(real.current_revision - 60)
            driver.finish_compaction()
        first = chance.randint(real.compact_revision or 1, real.current_revision)
        last = chance.randint(first, real.current_revision)
        expected = [
            (revision, touched)
            for revision, events in sink.events
            if first <= revision <= last
            and (touched := [e for e in events if key <= e.kv.key < end])
        ]
        assert real.history(first, key, end, 1000, last) == (expected, last + 1)


@pytest.mark.usefixtures("decoded")
@pytest.mark.parametrize("missing", [2, 9, 10, 21])
@pytest.mark.parametrize("indexed", [False, True])
def test_a_missing_record_is_damage(driver: Driver, missing: int, indexed: bool) -> None:
    driver.fill(20)
    real = driver.machine.store
    if indexed:
        real.history(2, b"other", b"p", 1000, 21)
    real.remove_records([REVISION.pack(missing, 0)])
    with pytest.raises(Damaged, match="missing"):
        real.history(2, b"\0", b"\0", 1000, 21)


async def test_watchers_share_the_steps_of_a_revision_that_exceeds_the_cache(
    driver: Driver, decoded: list[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reader, "SLICE_S", 0)
    monkeypatch.setattr(history, "CACHED_BYTES_MAX", 10)
    driver.fill(100)
    revision = driver.delete(b"\0", b"\0").header.revision
    async with Client(WatchHub(driver.machine.store, header)) as client:
        for _ in range(5):
            await client.create(b"\0", b"\0", start_revision=revision)
        assert [len(each.events) for each in await client.take(10)] == [0] * 5 + [100] * 5
    assert len(decoded) == 2 * 100


@pytest.mark.parametrize("first", [2, 80])
def test_the_history_of_one_key_is_that_of_its_range(driver: Driver, first: int) -> None:
    for number in range(100):
        driver.put(b"a") if number % 7 else driver.delete(b"a")
    read = driver.machine.store.history
    for limit in (3, 1000):
        assert read(first, b"a", b"", limit, 95) == read(first, b"a", b"b", limit, 95)
