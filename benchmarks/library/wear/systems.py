"""Starts three servers of a system with its data. Only the first uses the measured device."""

from __future__ import annotations

import asyncio
import os
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

from benchmarks.common.interrupts import held_back
from benchmarks.common.processes import MemberProcess
from benchmarks.kvstore.rounds import start
from benchmarks.library.clients.modes import Mode
from benchmarks.library.clients.servers import NOBODY, Postgres
from benchmarks.library.clients.sessions import PostgresSession
from benchmarks.library.wear.machines import History, MemoryRows
from consensus import Client, SyncClient, proxy, with_options
from consensus.launcher.cluster import Cluster, Program
from consensus.launcher.ports import free_addresses
from kvstore import client as kv
from statemachines import Locks, hold

ROW_BYTES: Final = 1000
TIMEOUT_S: Final = 120.0
BATCH: Final = 100


class Age(NamedTuple):
    """What a group retains besides its state."""

    keys: int
    result_bytes: int
    events: int
    event_bytes: int


AGED: Final = Age(keys=10_000, result_bytes=0, events=40_000, event_bytes=100)
FULL: Final = Age(keys=100_000, result_bytes=600, events=50_000, event_bytes=330)


class Servers(NamedTuple):
    """Running servers, of which a client holds one lock.

    Args:
        put: replaces the row with this key.
        save: writes a checkpoint or snapshot, so that none falls into the next measurement.
        rule_inputs: returns the answer of ``member.rule_inputs``.
    """

    put: Callable[[int], object]
    save: Callable[[], object] = lambda: None
    rule_inputs: Callable[[], dict[str, Any]] = dict


def _other_disk(cleanup: ExitStack) -> Path:
    return Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-bench-")))


async def _age(endpoints: list[str], age: Age) -> None:
    async with Client(endpoints) as client:
        history = proxy(client, History, timeout_s=TIMEOUT_S)

        async def call(key: int) -> None:
            events = age.events * (key + 1) // age.keys - age.events * key // age.keys
            keyed = with_options(history, idempotency_key=str(key))
            await keyed.call.aio(events, age.event_bytes, age.result_bytes)

        for first in range(0, age.keys, 10 * BATCH):
            await asyncio.gather(*map(call, range(first, min(first + 10 * BATCH, age.keys))))


@contextmanager
def library(kind: str, age: Age, device: Path, rows: int) -> Iterator[Servers]:
    with ExitStack() as cleanup:
        home, addresses = _other_disk(cleanup), free_addresses(6)
        endpoints, members = addresses[:3], []
        for number, endpoint in enumerate(endpoints):
            directory = (home if number else device) / str(number)
            command = [sys.executable, "-m", "benchmarks.library.wear.member", kind, str(number)]
            command += [str(directory), endpoint, *addresses[3:]]
            with held_back():
                members.append(MemberProcess(command, home / f"{number}.log"))
                cleanup.callback(members[-1].stop)
        for member in members:
            member.ask("rule", TIMEOUT_S)
        client = cleanup.enter_context(SyncClient(endpoints, operation_timeout_s=TIMEOUT_S))
        table = proxy(client, MemoryRows, "rows", timeout_s=TIMEOUT_S)
        for first in range(0, rows, 10 * BATCH):
            table.put(first, min(10 * BATCH, rows - first), ROW_BYTES)
        asyncio.run(_age(endpoints, age))
        locks = proxy(client, Locks)

        def save() -> None:
            locks.cancel("other", "nobody")  # a member that has applied nothing saves nothing
            client.save_snapshot("0")

        save()
        cleanup.enter_context(hold(locks, "lock"))
        yield Servers(
            lambda key: table.put(key, 1, ROW_BYTES),
            save,
            lambda: members[0].ask("rule", TIMEOUT_S),
        )


@contextmanager
def store(program: Program, device: Path, rows: int) -> Iterator[Servers]:
    """Run etcd or kvstore."""
    with ExitStack() as cleanup:
        cluster = Cluster(program, _other_disk(cleanup), flags=["--election-timeout=3000"])
        cluster.members[0].data = device / "data"
        cleanup.callback(cluster.stop)
        start(cluster)
        client = cleanup.enter_context(kv.Client(cluster.endpoints, timeout_s=TIMEOUT_S))
        for first in range(0, rows, BATCH):
            keys = range(first, min(first + BATCH, rows))
            client.txn(then=[kv.Put(f"{key:09}", os.urandom(ROW_BYTES)) for key in keys])
        cleanup.enter_context(client.lock("lock"))
        yield Servers(lambda key: client.put(f"{key:09}", os.urandom(ROW_BYTES)))


@contextmanager
def postgres(device: Path, rows: int) -> Iterator[Servers]:
    """Run a primary with two standbys. Its checkpoints make the next change log a whole page."""
    with ExitStack() as cleanup:
        servers = Postgres(_other_disk(cleanup), Mode())
        (servers.directory / "primary").symlink_to(device)
        if os.geteuid() == 0:
            os.chown(device, NOBODY, NOBODY)
        cleanup.callback(servers.stop)
        servers.start()
        cursor = PostgresSession(servers.endpoint).cursor
        cleanup.callback(cursor.connection.close)
        cursor.execute("CREATE TABLE rows (key integer PRIMARY KEY, value bytea)")
        with cursor.copy("COPY rows FROM STDIN") as copy:
            for key in range(rows):
                copy.write_row((key, os.urandom(ROW_BYTES)))
        cursor.execute("VACUUM ANALYZE")
        cursor.execute("SELECT pg_advisory_lock(1)")
        update = "UPDATE rows SET value = %s WHERE key = %s"
        yield Servers(
            lambda key: cursor.execute(update, (os.urandom(ROW_BYTES), key)),
            lambda: cursor.execute("CHECKPOINT"),
        )
