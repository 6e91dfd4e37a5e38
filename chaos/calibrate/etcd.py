"""Known defects of etcd 3.4.23, as Debian ships it, found by the checkers of watches and leases.

Later 3.4 releases fixed them; see the change log of that line. kvstore, which has the same API and
none of the defects, is the control.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final

from chaos.calibrate.scenario import Scenario, ScenarioRun
from chaos.calibrate.watch import RecordedWatch
from chaos.checkers.leases import check_leases
from chaos.checkers.verdict import Kind
from chaos.checkers.watches import check_watches
from chaos.cluster.rpc import MemberClient
from chaos.cluster.targets.etcd import EtcdTarget
from chaos.cluster.targets.kvstore import KvstoreTarget
from chaos.history.format import REFERENCE, Outcome
from kvstore.client import AsyncClient, EtcdError, LeaseLost

CATCH_UP_ENTRIES: Final = 5000
"""Entries that this etcd keeps behind a snapshot: a member that lacks more gets the snapshot."""
CONCURRENT_FILLERS: Final = 64
WRITERS: Final = 20
BACKLOG: Final = 2500
"""Number of events; a new watch gets at most 1,000 of them every 100 ms."""
LEASES: Final = 30
LEASE_TTL_S: Final = 3
LEASE_ROUNDS: Final = 8
KEEPALIVE_EVERY_S: Final = 0.4
CALL_TIMEOUT_S: Final = 2.0
REFERENCE_TIMEOUT_S: Final = 10.0
WRONG_EVENT_TIMEOUT_S: Final = 6.0
"""Time in which a watch may get an event that it must not get."""


class Store:
    """A client that records its writes, connected to one member directly."""

    def __init__(self, run: ScenarioRun, member: str) -> None:
        self.member = member
        self._address = run.cluster.direct_addresses[member]
        self.client = AsyncClient(self._address, timeout_s=CALL_TIMEOUT_S, dial_timeout_s=1.0)
        self._run = run
        self._value_prefix = f"{member}-{run.new_process()}"
        self._written = 0
        run.add_cleanup(self.client.close)

    async def put(self, key: str, process: int = 0, lease: int = 0) -> int:
        """Put a unique value; return its revision."""
        self._written += 1
        value = f"{self._value_prefix}-{self._written}"
        with self._run.operation(
            process,
            "put",
            key,
            node=self.member,
            value=value,
            input={"lease": lease} if lease else None,
        ) as operation:
            response = await self.client.put(key, value, lease=lease)
            operation.revision = response.header.revision
        return operation.revision

    async def delete(self, key: str) -> int:
        with self._run.operation(0, "delete", key, node=self.member) as operation:
            operation.revision = (await self.client.delete(key)).header.revision
        return operation.revision

    async def compact(self, revision: int) -> None:
        """Compact the store's history before a revision, and wait until that is done."""
        request = {"revision": revision}
        with self._run.operation(0, "compact", node=self.member, input=request):
            await self.client.compact(revision, physical=True)

    async def grant(self, process: int) -> int:
        """Grant a lease to a process, and attach a key; return the lease."""
        lease = 1000 + process
        request = {"lease": lease, "ttl": LEASE_TTL_S}
        with self._run.operation(process, "grant", node=self.member, input=request) as operation:
            await self.client.lease_grant(LEASE_TTL_S, lease_id=lease)
            operation.output = {"ttl": LEASE_TTL_S}
        await self.put(f"leased/{process}", process, lease)
        return lease

    async def keep_alive(self, process: int, lease: int) -> bool:
        """Renew a lease; return False if the outcome is unknown."""
        request = {"lease": lease, "ttl": LEASE_TTL_S}
        with self._run.operation(
            process, "keepalive", node=self.member, input=request
        ) as operation:
            left_s = 0
            with contextlib.suppress(LeaseLost):
                left_s = await self.client.lease_keepalive(lease, timeout_s=CALL_TIMEOUT_S)
            operation.output = {"ttl": left_s}
        return operation.outcome is not Outcome.UNKNOWN

    async def record_reference(self) -> None:
        """Record all events since the first, as this member has them, to compare watches with."""
        newest = (await self.client.range("\0", limit=1)).header.revision
        async with MemberClient(self._address, REFERENCE_TIMEOUT_S) as client:
            events = [event async for event in client.events(2, newest)]
        self._run.recorder.watch(REFERENCE, events)


async def progress_ahead(run: ScenarioRun) -> None:
    """Request the progress of a watch that begins in the past before it has caught up."""
    store = Store(run, await run.cluster.leader())
    run.progress(f"writing {BACKLOG} events")

    async def write(process: int) -> None:
        for _ in range(BACKLOG // WRITERS):
            await store.put(f"watched/{process % 5}", process)

    await asyncio.gather(*(write(process) for process in range(WRITERS)))
    watch = await RecordedWatch(run, store.member, "watched/", 2).create(request_progress=True)
    await run.wait_until(lambda: watch.received >= BACKLOG, "all events were received")
    await store.record_reference()


async def deletion_at_compaction(run: ScenarioRun) -> None:
    """Compact at the revision of a deletion, and watch from there."""
    store = Store(run, await run.cluster.leader())
    await store.put("watched/a")
    await store.put("watched/b")
    deleted = await store.delete("watched/a")
    await store.put("watched/b")
    await store.record_reference()  # before the events are compacted
    await store.compact(deleted)
    watch = await RecordedWatch(run, store.member, "watched/", deleted).create()
    await run.wait_until(lambda: watch.newest > deleted, "the event after the deletion")


async def _restore_from_snapshot(run: ScenarioRun) -> RecordedWatch:
    """Isolate a follower until it needs a snapshot, while two watches are open there.

    One watch begins at the next revision. The other begins far ahead, and is returned.
    """
    cluster = run.cluster
    leader = await cluster.leader()
    follower = next(member for member in cluster.members if member != leader)
    store = Store(run, leader)
    first = await store.put("watched/first")
    watch = await RecordedWatch(run, follower, "watched/").create()
    ahead = await RecordedWatch(run, follower, "watched/", first + 1000).create()
    newest = await _put_five(store)
    await run.wait_until(lambda: watch.newest >= newest, "the events before the partition")
    run.recorder.fault("net.partition", "start", [follower])
    await cluster.partition([[follower], [m for m in cluster.members if m != follower]])
    await _put_five(store)
    run.progress(f"{follower} is isolated during {CATCH_UP_ENTRIES} entries")
    slots = asyncio.Semaphore(CONCURRENT_FILLERS)

    async def fill() -> None:
        async with slots:
            with contextlib.suppress(EtcdError):
                await store.client.delete("missing")  # an entry without a revision

    entries = CATCH_UP_ENTRIES + 3 * cluster.options.snapshot_count
    await asyncio.gather(*(fill() for _ in range(entries)))
    await cluster.recover()
    run.recorder.fault("net.partition", "effect", [follower], "its log was left behind")
    run.recorder.fault("net.partition", "end", [follower])
    await cluster.wait_serving(30.0)
    store = Store(run, await cluster.leader())
    newest = await _put_five(store)
    await run.wait_until(lambda: watch.newest >= newest, "the events after the partition")
    # etcd updates the watches of a restored member up to 100 ms later, and only then forgets where
    # the second one begins. The events above show that this has happened, but may have preceded it.
    newest = await _put_five(store)
    await run.wait_until(lambda: watch.newest >= newest, "the events after the restore")
    await store.record_reference()
    return ahead


async def _put_five(store: Store) -> int:
    """Put five keys; return the last revision."""
    for number in range(5):
        newest = await store.put(f"watched/{number}")
    return newest


async def back_in_time(run: ScenarioRun) -> None:
    """Restore a member from a snapshot: a watch there gets events again that it has seen."""
    await _restore_from_snapshot(run)


async def future_watch(run: ScenarioRun) -> None:
    """Restore a member from a snapshot: a watch of future revisions there gets older events."""
    ahead = await _restore_from_snapshot(run)
    await run.wait_until(
        lambda: ahead.received > 0, "an event for the future watch", WRONG_EVENT_TIMEOUT_S
    )


async def deposed_leader_revokes(run: ScenarioRun) -> None:
    """Pause a leader for longer than its leases last, while clients renew them at another."""
    cluster, stop = run.cluster, asyncio.Event()
    stores = [Store(run, member) for member in cluster.members]
    paused = await cluster.leader()

    def running_store(process: int) -> Store:
        running = [store for store in stores if store.member != paused]
        return running[process % len(running)]

    async def renew(number: int, lease: int) -> None:
        process = number
        while not stop.is_set():
            if not await running_store(number).keep_alive(process, lease):
                process = run.new_process()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(KEEPALIVE_EVERY_S):
                    await stop.wait()

    watches = [await RecordedWatch(run, member, "leased/").create() for member in cluster.members]
    leases = [await running_store(number).grant(number) for number in range(LEASES)]
    renewing = [asyncio.create_task(renew(number, lease)) for number, lease in enumerate(leases)]
    try:
        for round in range(1, LEASE_ROUNDS + 1):
            paused = await cluster.leader()
            pause_s = LEASE_TTL_S + 1.5
            run.progress(f"{paused} is paused for {pause_s:g} s, time {round}")
            await _pause(run, paused, pause_s)
            if await run.wait_until(
                lambda: any(watch.received > LEASES for watch in watches), "a revoked lease", 3.0
            ):
                break
    finally:
        stop.set()
        await asyncio.gather(*renewing, return_exceptions=True)


async def _pause(run: ScenarioRun, member: str, seconds: float) -> None:
    run.recorder.fault("proc.pause", "start", [member])
    await run.cluster.pause([member])
    await asyncio.sleep(seconds)
    await run.cluster.resume([member])
    run.recorder.fault("proc.pause", "effect", [member], f"paused for {seconds:g} s")
    run.recorder.fault("proc.pause", "end", [member])


def _scenario(
    name: str,
    defect: str,
    provoke: Callable[[ScenarioRun], Awaitable[None]],
    *finds: Kind,
    nodes: int = 3,
    rounds: int = 1,
) -> Scenario:
    is_lease = Kind.LEASE_EARLY in finds
    return Scenario(
        name=name,
        system="etcd",
        defect=defect,
        provoke=provoke,
        checks=(check_leases if is_lease else check_watches,),
        finds=frozenset(finds),
        target=EtcdTarget,
        control=KvstoreTarget,
        nodes=nodes,
        rounds=rounds,
        workload="lease" if is_lease else "watch",
    )


SCENARIOS: Final = (
    _scenario(
        "progress-ahead",
        "etcd #15220: a progress notification is ahead of events not yet sent",
        progress_ahead,
        Kind.WATCH_BOOKMARK,
        nodes=1,
    ),
    _scenario(
        "deletion-at-compaction",
        "etcd #18089: a watch from the compact revision misses a deletion",
        deletion_at_compaction,
        Kind.WATCH_GAP,
        nodes=1,
    ),
    _scenario(
        "back-in-time",
        "etcd #15271: a watch repeats old events when its member is restored",
        back_in_time,
        *(Kind.WATCH_DUPLICATE, Kind.WATCH_ORDER),
    ),
    _scenario(
        "future-watch",
        "etcd #20221: a watch on a future revision receives older events",
        future_watch,
        Kind.WATCH_TOO_OLD,
        rounds=6,
    ),
    _scenario(
        "deposed-leader",
        "etcd #15247: a deposed leader revokes leases that are kept alive",
        deposed_leader_revokes,
        Kind.LEASE_EARLY,
        rounds=2,
    ),
)
"""All scenarios, the fastest first."""
