"""The rows of ``benchmarks.kvstore.report``, and their measurement in alternating rounds."""

from __future__ import annotations

import re
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

import attrs

from benchmarks.common.figures import LoadResult
from benchmarks.common.slowsync import sync_delay_prefix
from benchmarks.kvstore import bulk
from benchmarks.kvstore.load import KEYS, VALUE_BYTES
from benchmarks.kvstore.rounds import (
    PASSWORD,
    USER,
    BenchmarkFailed,
    Client,
    Settings,
    enable_users,
    fill,
    fresh_cluster,
    generate,
    in_turn,
    read_metric,
)
from consensus.launcher.cluster import Cluster
from kvstore.launcher import Program

ALL: Final = slice(None)
LEADER: Final = slice(1)
FOLLOWERS: Final = slice(1, None)
WARMUP_SHARE: Final = 0.2
LOAD_TIMEOUT_S: Final = 60.0
STORE_KEYS: Final = 30_000


@attrs.frozen(slots=True)
class Load:
    """Requests of callers in a closed loop, or at a fixed rate; see ``go/main.go``.

    Args:
        members: those that the callers use.
        writers: further callers, which put keys and are not measured.
        uses_disk: False if sync delays cannot affect it.
        rate: requests that arrive in a second, instead of callers.
    """

    label: str
    operation: str
    callers: int
    value_bytes: int = VALUE_BYTES
    members: slice = ALL
    writers: int = 0
    uses_disk: bool = True
    rate: int = 0


PUTS: Final = Load("put, 64 callers", "put", 64)
GETS: Final = Load("get, 64 callers", "get", 64, uses_disk=False)
PACED_PUTS: Final = Load("put at 300/s", "put", 0, rate=300)
LOCKS: Final = Load("lock and unlock, 64 callers of 32 locks", "lock", 64)
UPDATES: Final = Load("update of 2 KiB with 3 watchers, 64 callers", "update", 64, 2048)
FEW_LOCKS: Final = Load(
    "lock and unlock, 8 callers of 4 locks at the leader", "lock", 8, members=LEADER
)
"""etcd's client closes its watch stream when no caller waits, and logs in for the next one.

That is rare with ``LOCKS``. A member of etcd can reject a token that another has just issued.
"""
SECURE_LOADS: Final = (GETS, PACED_PUTS, PUTS, LOCKS, FEW_LOCKS, UPDATES)
LOADS: Final = (
    GETS,
    Load("keepalive on a new stream, 64 callers", "keepalive", 64, uses_disk=False),
    Load(
        "keepalive on a new stream, 64 callers at the leader",
        "keepalive",
        64,
        members=LEADER,
        uses_disk=False,
    ),
    PACED_PUTS,
    Load("put, 1 caller at the leader", "put", 1, members=LEADER),
    PUTS,
    Load("put, 64 callers at followers", "put", 64, members=FOLLOWERS),
    Load("put, 512 callers", "put", 512),
    Load("90 % get, 10 % put, 64 callers", "mixed", 64),
    Load("serializable get during puts, 6 callers", "serializable", 6, writers=6),
    LOCKS,
    UPDATES,
    Load("compare and put of 2 KiB, 64 callers", "txn", 64, 2048),
    Load("put of 16 KiB, 32 callers", "put", 32, 16_384),
)
"""Large values are last, because reads would get them."""
TASKS: Final = (
    bulk.Task("keys", "keys-only range of 5,000 keys", 5000),
    bulk.Task("snapshot", "snapshot"),
    bulk.Task("mixed", "transaction of 64 puts and 64 range deletes", 64),
    bulk.Task("resume", "resume 1,000 watches", 1000),
    bulk.Task("compact", "compaction"),
)
"""Each leaves the same history in both systems, which the compaction removes."""


@attrs.frozen(slots=True)
class Sample:
    """One row on one system in one round.

    ``cpu_us`` is of all members, for each request. Only a load at a fixed rate has ``p50_ms``.
    """

    group: str
    label: str
    system: str
    rate: float
    cpu_us: float | None
    p99_ms: float | None
    p50_ms: float | None = None


@attrs.frozen(slots=True)
class Run:
    """Measures rows whose "GROUP: LABEL" matches ``only`` somewhere; loads last ``seconds``."""

    programs: Sequence[Program]
    client: Client
    rounds: int
    seconds: float
    only: str
    directory: Path = attrs.field(factory=lambda: Path(tempfile.gettempdir()))

    def three_members(self, sync_ms: float) -> Iterator[Sample]:
        """Measure ``LOADS`` with a delay before each sync."""
        group = f"3 members, {sync_ms:g} ms added to each sync" if sync_ms else "3 members"
        loads = [one for one in LOADS if one.uses_disk or not sync_ms]
        return self._three_members(group, loads, sync_ms, secure=False)

    def secure_members(self) -> Iterator[Sample]:
        """Measure ``SECURE_LOADS`` with TLS for clients and peers, as a user with a role."""
        return self._three_members("3 members, TLS and users", SECURE_LOADS, 0, secure=True)

    def _selects(self, group: str, label: str) -> bool:
        return re.search(self.only, f"{group}: {label}") is not None

    def _three_members(
        self, group: str, loads: Sequence[Load], sync_ms: float, *, secure: bool
    ) -> Iterator[Sample]:
        loads = [one for one in loads if self._selects(group, one.label)]
        if not loads:
            return
        for program in self._alternating():
            slowed = attrs.evolve(program, command=(*sync_delay_prefix(sync_ms), *program.command))
            with fresh_cluster(
                slowed, 3, self.directory, (bulk.QUOTA_FLAG,), tls=secure
            ) as cluster:
                fill(cluster.endpoints[0], Settings(0, 0, KEYS, VALUE_BYTES), cluster.tls)
                if secure:
                    enable_users(cluster.endpoints[0], cluster.tls)
                for load in loads:
                    yield self._measure(group, load, cluster, KEYS)

    def one_member(self) -> Iterator[Sample]:
        """Measure ``TASKS`` and puts."""
        group = f"1 member, {STORE_KEYS:,} keys"
        tasks = [task for task in TASKS if self._selects(group, task.label)]
        puts = self._selects(group, PUTS.label)
        if not (tasks or puts):
            return
        for program in self._alternating():
            with ExitStack() as stack:
                cluster = self._loaded(stack, program, STORE_KEYS)
                for task in tasks:
                    done = bulk.measure(self.client, cluster, task, STORE_KEYS)
                    rate, cpu_us = 1000 / done.elapsed_ms, 1000 * done.cpu_ms
                    yield Sample(group, task.label, program.name, rate, cpu_us, None)
                if puts:
                    yield self._measure(group, PUTS, cluster, STORE_KEYS)

    def large_store(self, keys: int) -> Iterator[Sample]:
        """Measure puts in stores that are loaded once for all rounds."""
        with ExitStack() as stack:
            clusters = {each.name: self._loaded(stack, each, keys) for each in self.programs}
            for program in self._alternating():
                bulk.fill_page_cache(clusters[program.name])
                yield self._measure(f"1 member, {keys:,} keys", PUTS, clusters[program.name], keys)

    def _alternating(self) -> Iterator[Program]:
        for number in range(1, self.rounds + 1):
            yield from in_turn(self.programs, number)

    def _loaded(self, stack: ExitStack, program: Program, keys: int) -> Cluster:
        cluster = stack.enter_context(fresh_cluster(program, 1, self.directory, (bulk.QUOTA_FLAG,)))
        bulk.measure(self.client, cluster, bulk.Task("load", "load", keys), keys)
        return cluster

    def _measure(self, group: str, load: Load, cluster: Cluster, keys: int) -> Sample:
        endpoints, system = cluster.endpoints, cluster.program.name
        if load.members != ALL:
            endpoints.sort(
                key=lambda each: not read_metric(each, "etcd_server_is_leader", cluster.tls)
            )
        options = {
            "endpoints": ",".join(endpoints[load.members]),
            "operation": load.operation,
            "callers": load.callers,
            "writers": load.writers,
            "value": load.value_bytes,
            "keys": keys,
            "warmup": WARMUP_SHARE * self.seconds,
            "seconds": self.seconds,
        }
        if load.rate:
            options["rate"] = load.rate
        if cluster.tls is not None:
            options["user"] = f"{USER}:{PASSWORD}"
        report, cpu_s = generate(self.client, options, cluster, LOAD_TIMEOUT_S + 2 * self.seconds)
        result = LoadResult(**report)
        if result.errors or not result.operations:
            raise BenchmarkFailed(f"{system}, {load.label}: {result.first_error or 'no requests'}")
        cpu_us = None if load.writers else 1e6 * cpu_s / result.operations
        p50_ms = result.p50_ms if load.rate else None
        return Sample(group, load.label, system, result.rate, cpu_us, result.p99_ms, p50_ms)
