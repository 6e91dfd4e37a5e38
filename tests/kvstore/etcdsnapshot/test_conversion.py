"""The bbolt format, and the conversion of stores to it and back, without servers."""

from __future__ import annotations

import asyncio
import itertools
import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from consensus.errors import StorageError
from consensus.types import Entry
from kvstore.apply.machine import KVStateMachine
from kvstore.etcdsnapshot import bbolt_writer, saving
from kvstore.etcdsnapshot.bbolt import Reader
from kvstore.etcdsnapshot.database import open_database
from kvstore.etcdsnapshot.importing import import_database
from kvstore.mvcc.reader import run_to_end
from kvstore.pb.command_pb2 import Command

_INDEXES = itertools.count(1)


def apply(machine: KVStateMachine, **request: Any) -> None:
    command = Command(**request).SerializeToString()
    machine.apply(Entry(index=next(_INDEXES), term=1, clock_ms=0, command=command))


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[KVStateMachine]:
    rng = random.Random(1)
    with closing(KVStateMachine(tmp_path / "source")) as machine:
        apply(machine, lease_grant={"ID": -3, "TTL": 300})
        apply(machine, role_add={"name": "reader"})
        for number in range(200):
            key = b"%d" % rng.randrange(5)
            apply(machine, put={"key": key, "value": b"v", "lease": rng.choice((0, -3))})
            if number % 7 == 3:  # includes the last one
                apply(machine, delete_range={"key": key})
        yield machine


async def save(machine: KVStateMachine, path: Path) -> Path:
    with path.open("wb") as file:
        await saving.write_etcd_snapshot(machine.store, file)
    return path


def hash_after_import(path: Path, directory: Path) -> bytes:
    with (
        closing(KVStateMachine(directory)) as copy,
        open_database(path, skip_hash=True) as database,
    ):
        import_database(database, copy)
        while copy.compacting:
            copy.tick()
        run_to_end(copy.scrub_steps())
        return copy.state_hash()


def test_trees_of_all_shapes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bbolt_writer, "BRANCH_CHILDREN", 3)
    monkeypatch.setattr(bbolt_writer, "BATCH_ITEMS", 25)
    buckets = {
        b"%03d" % count: [(b"%03d" % key, bytes(2000 + key)) for key in range(count)]
        for count in range(90)
    }
    writer = bbolt_writer.Writer()
    data = b"".join(
        writer.data_pages({name: bbolt_writer.in_batches(buckets[name]) for name in buckets})
    )
    path = tmp_path / "db"
    path.write_bytes(writer.meta_pages() + data)
    with path.open("rb") as file:
        reader = Reader(file)
        assert {name: list(reader.items(name)) for name in reader.buckets} == buckets
    with pytest.raises(StorageError, match="not one of etcd"):
        hash_after_import(path, tmp_path / "copy")


@pytest.mark.parametrize("finished", [False, True])
@pytest.mark.parametrize("kept", [0, 1, 100])
async def test_compacted_stores_with_an_alarm(
    machine: KVStateMachine, tmp_path: Path, kept: int, finished: bool
) -> None:
    apply(machine, compaction={"revision": machine.store.current_revision - kept})
    apply(machine, alarm={"action": "ACTIVATE", "memberID": 2**64 - 1, "alarm": "NOSPACE"})
    while finished and machine.compacting:
        machine.tick()
    path = await save(machine, tmp_path / "db")
    assert hash_after_import(path, tmp_path / "copy") == machine.state_hash()


async def test_writes_continue_during_a_save_and_are_not_in_it(
    machine: KVStateMachine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(saving, "SLICE_S", 0)
    expected = machine.state_hash()
    task = asyncio.create_task(save(machine, tmp_path / "db"))
    for _ in range(5):
        await asyncio.sleep(0)
        assert machine.store.backend.snapshots == 1
        apply(machine, put={"key": b"1", "value": b"later"})
        apply(machine, compaction={"revision": machine.store.current_revision})
        machine.tick()
        machine.commit()
    assert hash_after_import(await task, tmp_path / "copy") == expected
    assert machine.store.backend.snapshots == 0


@pytest.mark.slow
async def test_a_damaged_file_is_refused_or_gives_a_consistent_store(
    machine: KVStateMachine, tmp_path: Path
) -> None:
    """With --skip-hash-check nothing detects a changed value, but the structure is checked."""
    path = await save(machine, tmp_path / "db")
    intact = path.read_bytes()
    rng = random.Random(1)
    errors = []
    for attempt in range(200):
        content = bytearray(intact)
        page = rng.randrange(0, len(content), bbolt_writer.PAGE_BYTES)
        content[page + rng.randrange(rng.choice((64, 4096)))] ^= 1 << rng.randrange(8)
        path.write_bytes(content)
        try:
            hash_after_import(path, tmp_path / str(attempt))
        except StorageError as error:
            errors.append(str(error))
    assert len(errors) > 20
    assert [error for error in errors if "the store is damaged" in error] == []  # from the scrub


async def test_an_import_that_needs_more_space_names_the_quota(machine, tmp_path: Path) -> None:
    for number in range(1500):
        apply(machine, put={"key": b"%400d" % number})
    with (
        closing(KVStateMachine(tmp_path / "copy")) as copy,
        open_database(await save(machine, tmp_path / "db"), skip_hash=True) as database,
    ):
        (note,) = import_database(database, copy)
        assert "--quota-backend-bytes" in note and str(copy.db_size_in_use) in note
