"""Counts and pages from the blocks of the index: their results, their cost, and their table."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kvstore.errors import COMPACTED
from kvstore.mvcc import blocks, counting, reader
from kvstore.mvcc.blocks import Blocks
from kvstore.mvcc.keyspace import Keyspace
from kvstore.mvcc.reader import run_to_end
from kvstore.mvcc.records import Damaged
from kvstore.pb import etcdserverpb_pb2 as pb
from tests.kvstore.apply.driver import Driver, keys_of

ALL = (b"\0", b"\0")


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a few keys fill many blocks, groups, batches and slices."""
    monkeypatch.setattr(blocks, "BLOCK_HEADS", 4)
    monkeypatch.setattr(blocks, "GROUP_BLOCKS", 3)
    monkeypatch.setattr(counting, "RECORD_COST", 1)
    monkeypatch.setattr(reader, "BATCH_HEADS_MAX", 7)
    monkeypatch.setattr(reader, "BATCH_RECORD_BYTES", 200)
    monkeypatch.setattr(reader, "SLICE_S", 0)


@pytest.fixture
def heads_read(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    """The keys that batches have returned."""
    keys: list[bytes] = []
    batch = Keyspace.batch

    def recording(*arguments: Any) -> Any:
        found = batch(*arguments)
        keys.extend(found[0])
        return found

    monkeypatch.setattr(Keyspace, "batch", recording)
    return keys


def snapshot_of(driver: Driver) -> bytes:
    frozen = driver.machine.snapshot()
    try:
        return b"".join(frozen.chunks())
    finally:
        frozen.release()


class RandomHistory:
    """Makes random changes to a store, and keeps its content at each revision."""

    def __init__(self, driver: Driver, seed: int) -> None:
        self.driver = driver
        self.chance = random.Random(seed)
        self.keys = [b"%03d" % number for number in range(200)]
        self.keys += [b"100" + b"x" * length + b"\0" for length in range(470, 1000, 6)][
            :: seed % 4 + 1
        ]
        self.keys.sort()
        self.contents: list[dict[bytes, bytes]] = [{}, {}]

    def write(self) -> None:
        content = dict(self.contents[-1])
        at = self.chance.randrange(len(self.keys))
        key = self.keys[at]
        if self.chance.random() < 0.9:
            content[key] = b"%d" % len(self.contents)
            self.driver.put(key, content[key])
        else:
            deleted = self.keys[at : at + self.chance.choice((1, 3, 30))]
            self.driver.delete(key, deleted[-1] + b"\0")
            content = {key: value for key, value in content.items() if key not in deleted}
        if content != self.contents[-1]:
            self.contents.append(content)

    def read(self, **fields: Any) -> Any:
        """Answer a Range, with writes between its slices."""
        steps = self.driver.machine.query_steps(pb.RangeRequest(**fields))
        while True:
            try:
                next(steps)
            except StopIteration as done:
                return done.value
            if self.chance.random() < 0.1:
                self.write()

    def check_pages(self) -> None:
        chance = self.chance
        revision = len(self.contents) - 1 - chance.choice((0, 0, 1, 10, 200))
        revision = max(revision, self.driver.machine.store.compact_revision, 1)
        start, end = chance.choice(self.keys), chance.choice((b"\0", chance.choice(self.keys)))
        rest = sorted(
            (key, value)
            for key, value in self.contents[revision].items()
            if start <= key and (end == b"\0" or key < end)
        )
        fields = {"range_end": end, "revision": revision}
        assert self.read(key=start, count_only=True, **fields).count == len(rest)
        while rest:
            limit, keys_only = chance.randint(1, 30), chance.random() < 0.3
            if chance.random() < 0.7:  # Otherwise another member serves this page.
                page = self.read(key=start, limit=limit, keys_only=keys_only, **fields)
                assert (page.count, page.more) == (len(rest), len(rest) > limit)
                assert [(pair.key, pair.value) for pair in page.kvs] == [
                    (key, b"" if keys_only else value) for key, value in rest[:limit]
                ]
            start, rest = rest[:limit][-1][0] + b"\0", rest[limit:]


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 12))]
)
def test_counts_and_pages_match_a_model(driver: Driver, seed: int) -> None:
    history = RandomHistory(driver, seed)
    for turn in range(1, 121):
        for _ in range(10):
            history.write()
        history.check_pages()
        assert driver.machine.store.key_count == len(history.contents[-1])
        if turn % 9 == 0:
            driver.compact(driver.machine.store.current_revision - 5)
            driver.finish_compaction()
        if turn % 20 == 0:
            driver.reopen()
            run_to_end(driver.machine.scrub_steps())
        if turn % 70 == 0:
            driver.machine.restore(snapshot_of(driver))


def test_a_count_reads_few_heads(driver: Driver, heads_read: list[bytes]) -> None:
    driver.fill(1000)
    driver.delete(b"key-000500")
    heads_read.clear()
    driver.reopen()
    assert driver.range(b"key-000101", b"key-000902", limit=1).count == 800
    assert driver.range(b"key-000101", b"key-000902", count_only=True, revision=1001).count == 801
    assert len(heads_read) < 40


def test_later_pages_at_an_old_revision_do_not_count_again(
    driver: Driver, heads_read: list[bytes]
) -> None:
    driver.fill(300)
    driver.fill(400)
    assert driver.range(*ALL, limit=5, revision=301).count == 300
    heads_read.clear()
    assert driver.range(b"key-000010", b"\0", limit=5, revision=301).count == 290
    assert len(heads_read) < 20


def test_a_range_skips_blocks_of_deleted_keys(driver: Driver, heads_read: list[bytes]) -> None:
    driver.fill(500)
    driver.delete(b"key-", b"key-000499")
    heads_read.clear()
    assert keys_of(driver.range(*ALL)) == [b"key-000499"]
    assert len(heads_read) < 20


def test_counts_in_a_txn_include_its_earlier_writes(driver: Driver) -> None:
    driver.fill(50)

    def operations() -> Iterator[pb.RequestOp]:
        for number in range(3):
            yield pb.RequestOp(request_put=pb.PutRequest(key=b"new%d" % number))
            for revision in (0, 51):
                page = pb.RangeRequest(
                    key=b"key-%06d" % (10 * number), range_end=b"\0", limit=10, revision=revision
                )
                yield pb.RequestOp(request_range=page)

    responses = driver.call(pb.TxnRequest(success=operations())).responses
    assert [each.response_range.count for each in responses[1::3]] == [51, 42, 33]
    assert [each.response_range.count for each in responses[2::3]] == [50, 40, 30]


def test_compaction_removes_empty_blocks(driver: Driver) -> None:
    driver.fill(200)
    driver.machine.commit()
    driver.delete(*ALL)
    driver.compact(driver.put(b"a").header.revision)
    driver.finish_compaction()
    driver.machine.commit()
    backend = driver.machine.store.backend
    assert backend.txn.base.stat(backend.blocks)["entries"] == 2, "one block and the summary"


def test_uncommitted_counts_are_discarded_with_their_keys(driver: Driver) -> None:
    driver.fill(30)
    driver.machine.commit()
    driver.fill(60)
    driver.machine.store.abort()
    assert driver.range(*ALL, count_only=True).count == 30


@pytest.mark.parametrize("change", ["delete", "compact"])
def test_blocks_are_built_again_after_a_release_that_ignores_them(
    driver: Driver, change: str
) -> None:
    driver.fill(60)
    driver.delete(b"key-00001", b"key-00002")
    revision = driver.put(b"key-000000").header.revision
    driver.machine.commit()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Blocks, "save", lambda *_: None)
        if change == "delete":
            driver.delete(b"key-000030")
        else:
            driver.compact(revision)
            driver.finish_compaction()
        driver.machine.commit()
    driver.reopen()
    assert driver.machine.store.key_count == (49 if change == "delete" else 50)
    run_to_end(driver.machine.scrub_steps())


def test_the_scrub_finds_a_wrong_count(driver: Driver) -> None:
    driver.fill(60)
    driver.machine.store.blocks.add_all([b"key-000040"], 0, -1)
    with pytest.raises(Damaged, match="number of keys"):
        run_to_end(driver.machine.scrub_steps())


@pytest.mark.parametrize("table", ["index", "revisions", "blocks"])
def test_a_damaged_value_among_many_is_found(driver: Driver, table: str) -> None:
    driver.fill(60)
    driver.machine.commit()
    backend = driver.machine.store.backend
    name, stored = list(backend.txn.cursor(db=getattr(backend, table)))[9]
    backend.txn.put(name, stored[:-1] + bytes([stored[-1] ^ 1]), db=getattr(backend, table))
    with pytest.raises(Damaged, match="checksum"):
        run_to_end(driver.machine.scrub_steps()) if table == "blocks" else driver.range(*ALL)


def test_a_range_starts_again_when_a_snapshot_replaces_the_store(
    driver: Driver, tmp_path: Path
) -> None:
    leader = Driver(tmp_path / "leader")
    for each in (driver, leader):
        each.fill(60)
    leader.delete(b"key-00002", b"\0")
    leader.compact(leader.put(b"a").header.revision)
    leader.finish_compaction()
    newest, old = (
        driver.machine.query_steps(pb.RangeRequest(key=b"\0", range_end=b"\0", revision=revision))
        for revision in (0, 61)
    )
    next(newest), next(old)
    driver.machine.restore(snapshot_of(leader))
    assert run_to_end(newest) == leader.range(*ALL)
    assert run_to_end(old) == COMPACTED
    leader.machine.close()
