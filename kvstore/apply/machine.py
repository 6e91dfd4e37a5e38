"""The replicated state machine of kvstore.

``apply`` returns the response message of a command with ``header.revision``, or a ``Status`` if the
command is refused; the service that proposed it fills in the rest of the header. No decision
depends on a clock: the same log produces the same state on every member.

Applied changes are visible at once and committed later: after ``COMMIT_RECORDS`` records or
``COMMIT_BYTES``, or, by ``tick``, after ``COMMIT_INTERVAL_S``.
"""

from __future__ import annotations

import time
from collections.abc import Generator, Iterable, Iterator, Sequence
from pathlib import Path
from types import GeneratorType
from typing import Any, Final

import lmdb

from consensus.runtime.stats import Durations
from consensus.statemachine import StateMachine, StateSnapshot
from consensus.types import Entry, Position
from kvstore.apply.applier import Applier
from kvstore.apply.commands import is_read_only
from kvstore.apply.defragment import Backlog, rewrite_steps
from kvstore.apply.quota import DEFAULT_QUOTA_BYTES
from kvstore.mvcc.backend import lmdb_errors, storage_error
from kvstore.mvcc.compaction import compact_slice
from kvstore.mvcc.hashing import hash_kv_steps, state_hash
from kvstore.mvcc.ranges import range_now, range_steps
from kvstore.mvcc.reader import run_to_end
from kvstore.mvcc.scrub import scrub_steps
from kvstore.mvcc.snapshot import StoreSnapshot, load_steps, remove_database
from kvstore.mvcc.store import Store
from kvstore.pb import etcdserverpb_pb2 as pb

DATABASE_NAME: Final = "state.mdb"

COMMIT_RECORDS: Final = 1_000
"""Limits of one commit, so that it does not block the event loop for long."""

COMMIT_BYTES: Final = 8 * 1024 * 1024
COMMIT_INTERVAL_S: Final = 0.5
SLOW_APPLY_S: Final = 0.1

DEFAULT_MIN_LEASE_TTL_S: Final = 2
"""etcd's minimum, 1.5 election timeouts, for the default election timeout of 1 s."""


class KVStateMachine(StateMachine):
    """An etcd v3 store as a durable state machine.

    A negative quota is no limit. ``min_lease_ttl_s`` must be equal on all members.
    """

    def __init__(
        self,
        directory: Path,
        *,
        quota_bytes: int = DEFAULT_QUOTA_BYTES,
        min_lease_ttl_s: int = DEFAULT_MIN_LEASE_TTL_S,
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._restore_path = directory / "restore.mdb"
        self._defragment_path = directory / "defragment.mdb"
        remove_database(self._restore_path)
        remove_database(self._defragment_path)
        self._backlog: Backlog | None = None
        self.quota_bytes = None if quota_bytes < 0 else quota_bytes
        """The space quota, or None for no limit."""
        self.store = Store(directory / DATABASE_NAME)
        self._min_lease_ttl_s = min_lease_ttl_s
        self._applier = Applier(self.store, min_lease_ttl_s)
        self.lessor = self._applier.lessor
        self.alarms = self._applier.alarms
        self.auth = self._applier.auth
        self.authorizer = self._applier.authorizer
        self.commits = Durations()
        """Durations of database commits."""
        self.slow_applies = 0
        """Batches that took longer than ``SLOW_APPLY_S`` (etcd's limit for a request)."""
        self._changed_s = 0.0
        """Time of the first change since the last commit."""
        self._update_size()

    # -- applying --------------------------------------------------------------------------------

    def apply(self, entry: Entry) -> Any:
        """Apply one entry; see ``apply_batch``."""
        return self.apply_batch((entry,))[0]

    def apply_batch(self, entries: Sequence[Entry]) -> list[Any]:
        """Apply entries without pauses; see ``apply_steps``."""
        return run_to_end(self.apply_steps(entries))

    def apply_steps(self, entries: Sequence[Entry]) -> Generator[None, None, list[Any]]:
        """Apply entries in order; return the response message or the ``Status`` of each.

        It pauses only in commands that delete many keys; reads then see the state before that
        command. After an exception, or if it is closed, the state is that of the last commit.
        """
        store = self.store
        apply = self._applier.apply
        results: list[Any] = []
        began = time.perf_counter()
        try:
            for entry in entries:
                result = apply(entry)
                if type(result) is GeneratorType:
                    result = yield from self._write_in_slices(result, entries[: len(results)])
                results.append(result)
                if self._backlog is not None:
                    self._backlog.add(entry)
                if self._is_full():
                    self._set_position(entry)
                    self.commit()
            if entries:
                self._set_position(entries[-1])
        except BaseException as error:
            store.abort()
            self.alarms.reload()
            self.auth.reload()
            if self._backlog is not None:
                self._backlog.cancel("an entry could not be applied")
            if isinstance(error, lmdb.Error):
                raise storage_error(store.path, error) from error
            raise
        self.slow_applies += time.perf_counter() - began > SLOW_APPLY_S
        return results

    def _write_in_slices(
        self, steps: Generator[None, None, Any], applied: Sequence[Entry]
    ) -> Generator[None, None, Any]:
        """Commit the entries of the batch that are ``applied``, and run a large write."""
        if applied:
            self._set_position(applied[-1])
        self.commit()
        began_s = time.monotonic()
        result = yield from self.store.write_in_slices(steps)
        if self.lessor.listener is not None:
            self.lessor.listener.interrupted(time.monotonic() - began_s)
        return result

    def _is_full(self) -> bool:
        """Whether the write transaction has reached ``COMMIT_RECORDS`` or ``COMMIT_BYTES``."""
        store = self.store
        return (
            store.uncommitted >= COMMIT_RECORDS
            or store.written_bytes - self._written_before >= COMMIT_BYTES
        )

    def _set_position(self, entry: Entry) -> None:
        if not self.store.dirty:
            self._changed_s = time.monotonic()
        self.store.set_position(entry)

    # -- reading ---------------------------------------------------------------------------------

    def query(self, request: Any) -> Any:
        """Answer a Range, a Txn without writes, LeaseLeases, or Alarm GET, also during an alarm.

        The response has ``header.revision``, except for alarms. A refused request has a ``Status``.
        """
        try:
            if isinstance(request, pb.RangeRequest):
                return range_now(self.store, request)
            if isinstance(request, pb.TxnRequest):
                if not is_read_only(request):
                    raise TypeError("a Txn that writes must be proposed")
                return self._applier.commands.txn(request)
            if isinstance(request, pb.LeaseLeasesRequest):
                response = pb.LeaseLeasesResponse()
                response.header.revision = self.store.current_revision
                response.leases.extend(pb.LeaseStatus(ID=id) for id, _ in self.lessor.leases())
                return response
        except lmdb.Error as error:
            raise storage_error(self.store.path, error) from error
        if isinstance(request, pb.AlarmRequest) and request.action == pb.AlarmRequest.GET:
            return pb.AlarmResponse(alarms=self.alarms.get(request.alarm))
        raise TypeError(f"{type(request).__name__} is not a read")

    def query_steps(
        self, request: Any, encoded: list[bytes] | None = None
    ) -> Generator[None, None, Any]:
        """Answer HashKV or the requests of ``query``; ranges and HashKV in slices.

        Entries that are applied at a ``yield`` do not change the response. For ``encoded``, see
        ``range_steps``.
        """
        with lmdb_errors(self.store.path):
            if isinstance(request, pb.RangeRequest) and request.range_end:
                return (yield from range_steps(self.store, request, encoded))
            if isinstance(request, pb.HashKVRequest):
                return (yield from hash_kv_steps(self.store, request.revision))
        return self.query(request)

    # -- durability ------------------------------------------------------------------------------

    def position(self) -> Position:
        """Make all applied entries durable, and return the position of the last one."""
        self.commit()
        self.store.backend.sync()
        return self.store.state.position

    @property
    def commit_due(self) -> bool:
        """Whether the first uncommitted change is ``COMMIT_INTERVAL_S`` old."""
        return self.store.dirty and time.monotonic() - self._changed_s >= COMMIT_INTERVAL_S

    def commit(self) -> None:
        """Commit all applied entries; see ``Backend.commit``."""
        if self.store.dirty:
            began = time.perf_counter()
            self.store.commit()
            self.commits.observe(time.perf_counter() - began)
        self._update_size()

    def tick(self) -> None:
        """Run a slice of pending compaction and a due commit, in about 10 ms at most.

        The server calls it every few milliseconds while ``compacting``, and less often otherwise.
        """
        if self.store.state.compaction_pending:
            if not self.store.dirty:
                self._changed_s = time.monotonic()
            with lmdb_errors(self.store.path):
                compact_slice(self.store)
        if self.commit_due or self._is_full():
            self.commit()

    @property
    def compacting(self) -> bool:
        """Whether compacted records are still to be removed."""
        return self.store.state.compaction_pending

    # -- space -----------------------------------------------------------------------------------

    def _update_size(self) -> None:
        with lmdb_errors(self.store.path):
            self._in_use_bytes = self.store.backend.size_in_use_bytes()
        self._written_before = self.store.written_bytes

    def has_space(self, cost_bytes: int) -> bool:
        """Whether a request with a cost from ``kvstore.apply.quota`` fits into the quota."""
        if self.quota_bytes is None:
            return True
        used = self._in_use_bytes + self.store.written_bytes - self._written_before
        return used + cost_bytes <= self.quota_bytes

    def defragment_steps(self) -> Generator[None, None, None]:
        """Rewrite the database without free pages; during another defragmentation, wait for it."""
        if self._backlog is not None:
            while self._backlog is not None:
                yield
            return
        self._backlog = Backlog()
        try:
            yield from rewrite_steps(
                self.store, self._defragment_path, self._min_lease_ttl_s, self._backlog
            )
        finally:
            self._backlog = None
        self._update_size()

    @property
    def db_size(self) -> int:
        """Size of the database on disk in bytes, with free pages and those of the next commit."""
        return max(self.store.backend.size_bytes(), self.db_size_in_use)

    @property
    def db_size_in_use(self) -> int:
        """Size of the pages with data in bytes."""
        return self.store.backend.size_in_use_bytes()

    # -- snapshots -------------------------------------------------------------------------------

    def snapshot(self) -> StateSnapshot:
        """Commit, and return a snapshot of the current state."""
        return StoreSnapshot(self.store)

    def restore(self, data: bytes) -> None:
        """Replace all state with a snapshot, including its position."""
        for _ in self.restore_steps((data,), None):
            pass

    def restore_steps(self, chunks: Iterable[bytes], position: Position | None) -> Iterator[None]:
        """Load a snapshot into a second file, and replace the database; see ``load_steps``."""
        yield from load_steps(self._restore_path, chunks, position)
        self.store.replace_file(self._restore_path)
        self._notify_replaced()

    def discard(self) -> None:
        """Replace the store by an empty one at index 0."""
        self.store.replace_file(None)
        self._notify_replaced()

    def _notify_replaced(self) -> None:
        if self._backlog is not None:
            self._backlog.cancel("the state was replaced meanwhile")
        self.alarms.reload()
        self.auth.reload()
        self._update_size()
        if self.lessor.listener is not None:
            self.lessor.listener.reset()
        if self.auth.listener is not None:
            self.auth.listener.permissions_changed()
        if self.store.watch_sink is not None:
            self.store.watch_sink.restored()

    def state_hash(self) -> bytes:
        """Return the SHA-256 of the replicated state."""
        return state_hash(self.store)

    def scrub_steps(self) -> Generator[None, None, int]:
        """Check every stored value, while entries are applied; return how many there were."""
        with lmdb_errors(self.store.path):
            return (yield from scrub_steps(self.store))

    def close(self) -> None:
        """Commit and close the database."""
        self.store.close()

    def close_without_commit(self) -> None:
        """Close the database and discard uncommitted changes."""
        self.store.backend.close()
