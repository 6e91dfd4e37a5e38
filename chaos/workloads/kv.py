"""The base class of workloads on etcd's v3 API, through kvstore's Python client.

Each client uses one member at a time, so that the client library does not retry at another one. Its
promises about the outcome of a write (``OutcomeUnknown``) are also tested.

The evidence for the checkers uses no proxies: a watch of all events from the first revision on
during the whole run (the *reference*), and after the run the log and a hash of each member.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import Any, Final

from chaos.checkers.replay import COMPACTED, FUTURE
from chaos.cluster.rpc import CallFailed, MemberClient
from chaos.cluster.targets.base import Api
from chaos.history.format import REFERENCE, MemberState, Operation, Outcome, WatchEvent
from chaos.workloads.base import Process, Setting, Workload, WorkloadFailed
from consensus.runtime.concurrency.tasks import cancel_and_wait
from kvstore.client import AsyncClient, Compacted, EtcdError, Event, EventType, OutcomeUnknown
from kvstore.errors import COMPACTED as COMPACTED_STATUS
from kvstore.errors import FUTURE_REVISION, Code

DIAL_TIMEOUT_S: Final = 0.5
EVIDENCE_TIMEOUT_S: Final = 30.0
"""How long reading the data of all members after the run may take."""

EVIDENCE_CALL_S: Final = 5.0
POLL_S: Final = 0.05

KvProcess = Process[AsyncClient]
"""A ``Process`` of a ``KvWorkload``. Its ``client`` is a ``kvstore.client.AsyncClient``."""


class KvWorkload(Workload[AsyncClient]):
    """Base class for workloads that use the etcd API."""

    api = Api.KV
    _burst_timeout_s = 8.0  # This outlasts the server's own timeout for a waiting write.

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._base_revision = int(setting.header.get("base_revision", 1))
        self._reference: list[WatchEvent] = []
        self._watched = self._base_revision
        self._watching: asyncio.Task[None] | None = None

    def connect(self, address: str, timeout_s: float) -> AsyncClient:
        return AsyncClient(
            address, timeout_s=timeout_s, dial_timeout_s=min(DIAL_TIMEOUT_S, timeout_s)
        )

    async def disconnect(self, client: AsyncClient) -> None:
        await client.close()

    def outcome_of(self, error: Exception) -> Outcome | None:
        if isinstance(error, OutcomeUnknown):
            return Outcome.UNKNOWN
        return Outcome.FAIL if isinstance(error, EtcdError) else None

    def is_refusal(self, error: Exception) -> bool:
        refusals = (Code.FAILED_PRECONDITION, Code.OUT_OF_RANGE, Code.NOT_FOUND)
        return isinstance(error, EtcdError) and error.status.code in refusals

    def decode(self, value: bytes) -> str:
        """Return the value that the history records for a stored value."""
        return value.decode(errors="replace")

    @classmethod
    async def prepare(cls, direct: Mapping[str, str]) -> dict[str, Any]:
        """Check that the store has no keys; return its revision as ``base_revision``."""
        for member, address in direct.items():
            async with AsyncClient(address) as client:
                found = await client.range("", from_key=True, limit=1)
            if found.kvs:
                raise WorkloadFailed(
                    f"{member} already has keys, such as {found.kvs[0].key!r}; "
                    "a run needs an empty cluster"
                )
        return {"base_revision": found.header.revision}

    async def setup(self) -> None:
        """Start the watch that records the reference log.

        If you override this method, call it first.
        """
        self._watching = asyncio.create_task(self._watch_everything())

    async def close(self) -> None:
        if self._watching is not None:
            await cancel_and_wait(self._watching)
            self._watching = None

    async def collect(self) -> None:
        """Record the reference log, and each member's log and hash."""
        deadline = time.monotonic() + EVIDENCE_TIMEOUT_S
        newest = await self._newest_revision()
        while self._watched < newest and time.monotonic() < deadline:
            if self._watching is None or self._watching.done():
                break
            await asyncio.sleep(POLL_S)
        if self._watched >= newest:
            reference = [event for event in self._reference if event.revision <= newest]
            self.setting.recorder.watch(REFERENCE, reference)
        for member, address in self.setting.direct.items():
            await self._collect_member(member, address, newest, deadline)

    @property
    def watched(self) -> int:
        """The revision up to which the reference log is complete."""
        return self._watched

    # Operations that several workloads use.

    async def delete(self, process: KvProcess, key: str) -> Operation:
        """Delete a key; the operation has no revision if the key was absent."""

        async def send(operation: Operation) -> None:
            result = await process.client.delete(key)
            operation.output = {"deleted": result.deleted}
            operation.revision = result.header.revision if result.deleted else 0

        return await process.attempt("delete", key, send)

    async def read(
        self,
        process: KvProcess,
        prefix: str,
        at: int = 0,
        known: int = 0,
        serializable: bool = False,
    ) -> Operation:
        """Read all keys with a prefix, see ``chaos.checkers.replay``.

        Args:
            at: revision to read; 0 for the current one.
            known: newest revision that the client knows.
            serializable: whether the member may answer from its own, possibly old, data.
        """

        async def send(operation: Operation) -> None:
            try:
                found = await process.client.range(
                    prefix, prefix=True, revision=at, serializable=serializable
                )
            except EtcdError as error:
                refusals = {COMPACTED_STATUS: COMPACTED, FUTURE_REVISION: FUTURE}
                if error.status not in refusals:
                    raise
                operation.output = {"error": refusals[error.status]}
                return
            operation.revision = found.header.revision
            kvs = [[kv.key.decode(), self.decode(kv.value), kv.mod_revision] for kv in found.kvs]
            operation.output = {"kvs": kvs}

        request = {"prefix": prefix, "at": at, "serializable": serializable, "known": known}
        return await process.attempt("read", "", send, input=request)

    # The evidence.

    async def at_members(self, work: Callable[[AsyncClient], Coroutine[Any, Any, None]]) -> None:
        """Run ``work`` with a client that uses no proxies.

        If the group changes, ``work`` is cancelled and started again with the new addresses.
        """
        while True:
            addresses = [*self.setting.direct.values()]
            async with AsyncClient(addresses) as client:
                working = asyncio.create_task(work(client))
                try:
                    while not working.done() and addresses == [*self.setting.direct.values()]:
                        await asyncio.wait({working}, timeout=POLL_S)
                    if working.done():
                        return await working
                finally:
                    await cancel_and_wait(working)

    async def _watch_everything(self) -> None:
        """Record the reference until cancelled; without it the checkers use the members' logs."""
        try:
            await self.at_members(self._watch_all)
        except Compacted:
            return

    async def _watch_all(self, _: AsyncClient) -> None:
        """Watch all members at the same time, because faults may delay each of them."""
        compacted: set[str] = set()
        watching = [
            asyncio.create_task(self._watch_at(address, compacted))
            for address in self.setting.direct.values()
        ]
        try:
            await asyncio.gather(*watching)
        finally:
            await cancel_and_wait(*watching)

    async def _watch_at(self, address: str, compacted: set[str]) -> None:
        """Add the events that the reference lacks, and restart the watch when it breaks.

        ``compacted`` has the members that have compacted the next revision.

        Raises:
            Compacted: all members have.
        """
        async with AsyncClient(address) as client:
            while True:
                start = self._watched + 1
                watch = client.watch("", from_key=True, start_revision=start, progress_notify=True)
                try:
                    async for batch in watch.batches():
                        compacted.clear()
                        self._add_events(batch.header.revision, batch.events)
                except Compacted:
                    compacted.add(address)
                    if len(compacted) == len(self.setting.direct):
                        raise
                    await asyncio.sleep(POLL_S)
                except EtcdError:
                    await asyncio.sleep(POLL_S)
                finally:
                    await watch.close()

    def _add_events(self, revision: int, events: Sequence[Event]) -> None:
        for event in events:
            if event.kv.mod_revision > self._watched:
                deleted = event.type is EventType.DELETE
                value = None if deleted else self.decode(event.kv.value)
                key = event.kv.key.decode(errors="replace")
                self._reference.append(WatchEvent(event.kv.mod_revision, key, value))
        if events:
            revision = events[-1].kv.mod_revision
        self._watched = max(self._watched, revision)

    async def _newest_revision(self) -> int:
        newest = 0
        for address in self.setting.direct.values():
            async with AsyncClient(address, timeout_s=EVIDENCE_CALL_S) as client:
                try:
                    found = await client.range("\0", limit=1)
                except EtcdError:
                    continue
                newest = max(newest, found.header.revision)
        return newest

    async def _collect_member(
        self, member: str, address: str, newest: int, deadline: float
    ) -> None:
        """Record a member's hash at ``newest``, and its log from the first uncompacted revision."""
        recorder = self.setting.recorder
        first = self._base_revision + 1
        async with AsyncClient(address, timeout_s=EVIDENCE_CALL_S) as client:
            while time.monotonic() < deadline:
                try:
                    found = await client.hash_kv(revision=newest)
                except EtcdError:  # it does not have this revision yet, or does not serve
                    await asyncio.sleep(POLL_S)
                    continue
                first = max(first, found.compact_revision + 1)
                state = MemberState(member, newest, f"{found.hash:08x}", found.compact_revision)
                recorder.state(state)
                break
        events: list[WatchEvent] = []
        try:
            async with (
                asyncio.timeout(max(1.0, deadline - time.monotonic())),
                MemberClient(address, EVIDENCE_CALL_S) as raw,
            ):
                async for event in raw.events(first, newest, self.decode):
                    events.append(event)  # noqa: PERF401 - events before a failure are kept
        except (CallFailed, TimeoutError) as error:
            recorder.fault("evidence", "end", [member], f"its log is incomplete: {error}", False)
            if not events:
                return
        recorder.watch(member, events)
