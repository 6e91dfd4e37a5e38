"""Measures how long the store's large operations block the event loop: their longest slice.

It runs the state machine without a server and counts CPU time, so waits for the disk and other
processes are not included: ``python -m benchmarks.slices --keys 1000000``.
"""

from __future__ import annotations

import gc
import random
import tempfile
import time
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.kvstore.load import VALUE_BYTES, key_of
from consensus.types import Entry
from kvstore.apply.machine import KVStateMachine
from kvstore.etcdsnapshot.bbolt_writer import Writer
from kvstore.etcdsnapshot.exporting import export_pages
from kvstore.mvcc.snapshot import StoreSnapshot
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.server.runner import GC_THRESHOLDS

TXN_PUTS: Final = 100
DELETED_KEYS_MAX: Final = 100_000
RANDOM_PUTS: Final = 20_000
LEASE: Final = 1


def apply_steps(machine: KVStateMachine, command: Command) -> Iterator[object]:
    """Apply a command as the next entry."""
    index = machine.store.state.position.index + 1
    yield from machine.apply_steps([Entry(1, index, 0, command.SerializeToString())])


def load_steps(machine: KVStateMachine, keys: int, leased: int) -> Iterator[object]:
    """Put keys in transactions; the last ``leased`` of them have a lease."""
    yield from apply_steps(machine, Command(lease_grant=pb.LeaseGrantRequest(ID=LEASE, TTL=60)))
    for first in range(0, keys, TXN_PUTS):
        command = Command()
        for number in range(first, min(first + TXN_PUTS, keys)):
            put = command.txn.success.add().request_put
            put.key, put.value = key_of(number).encode(), bytes(VALUE_BYTES)
            put.lease = LEASE if number >= keys - leased else 0
        yield from apply_steps(machine, command)
        yield None


def random_put_steps(machine: KVStateMachine, keys: int) -> Iterator[object]:
    """Put random keys of the first ones; in a large store, each changes another page."""
    for number in random.choices(range(keys), k=min(keys, RANDOM_PUTS)):
        put = pb.PutRequest(key=key_of(number).encode(), value=bytes(VALUE_BYTES))
        yield from apply_steps(machine, Command(put=put))
        yield None


def compaction_steps(machine: KVStateMachine) -> Iterator[object]:
    """Compact the whole history."""
    request = pb.CompactionRequest(revision=machine.store.current_revision)
    yield from apply_steps(machine, Command(compaction=request))
    while machine.compacting:
        machine.tick()
        yield None


def operations(machine: KVStateMachine, keys: int) -> Iterator[tuple[str, Iterable[object]]]:
    """Yield the name and the steps of each operation; each must end before the next begins."""
    deleted = min(keys // 2, DELETED_KEYS_MAX)
    start, end = key_of(0).encode(), key_of(deleted).encode()
    yield f"load {keys:,} keys", load_steps(machine, keys, deleted // 2)
    yield "put random keys", random_put_steps(machine, keys - deleted)
    yield (
        f"read {deleted:,} keys",
        machine.query_steps(pb.RangeRequest(key=start, range_end=end), []),
    )
    snapshot = StoreSnapshot(machine.store)
    yield "snapshot for a member", snapshot.chunks()
    yield "snapshot for a client", export_pages(snapshot, Writer())
    snapshot.release()
    delete = Command(delete_range=pb.DeleteRangeRequest(key=start, range_end=end))
    yield f"delete {deleted:,} keys", apply_steps(machine, delete)
    revoke = Command(lease_revoke=pb.LeaseRevokeRequest(ID=LEASE))
    yield f"revoke a lease with {deleted // 2:,} keys", apply_steps(machine, revoke)
    yield "compact", compaction_steps(machine)
    yield "defragment", machine.defragment_steps()


def slices_ms(steps: Iterable[object]) -> list[float]:
    """Run steps; return the CPU time of each, ascending."""
    found = []
    began = time.thread_time()
    for _ in chain(steps, [None]):
        now = time.thread_time()
        found.append(1000 * (now - began))
        began = now
    return sorted(found)


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--keys", type=click.IntRange(min=100), default=1_000_000, help="In the store.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(keys: int, markdown: bool) -> None:
    """Measure the longest slice of each large operation of the store."""
    end_on_signals()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)
    rows = []
    with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
        machine = KVStateMachine(Path(directory))
        for name, steps in operations(machine, keys):
            times = slices_ms(steps)
            figures = (sum(times), len(times), times[len(times) * 99 // 100], times[-1])
            rows.append((name, *(f"{figure:,.0f}" for figure in figures)))
            click.echo(" | ".join(rows[-1]), err=True)
        machine.close()
    headings = ("operation", "CPU ms", "slices", "p99 ms", "longest ms")
    Sheet(headings, tuple(rows), 1).show("CPU time of slices", markdown=markdown)


if __name__ == "__main__":
    main()
