"""Writes the log while the member continues (thesis, section 10.2.1).

One batch is in flight at a time. Everything that is added meanwhile forms the next batch, whose
records share one write and one sync. Only the job of a batch touches the log's files.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import Future
from functools import partial
from typing import Final

import attrs

from consensus.raft.core import Core
from consensus.raft.messages import AnyMessage, AppendEntriesResponse
from consensus.raft.ready import HardState, Ready
from consensus.runtime.system.file_errors import file_error
from consensus.storage.jobs import Job, RunJob
from consensus.storage.records import Record, SnapshotRecord
from consensus.storage.wal import WriteAheadLog

QUEUED_BYTES_MAX: Final = 16 * 1024 * 1024
"""Data of entries that wait for the disk, above which a follower ignores further entries."""

HELD_MESSAGES_MAX: Final = 1_000
"""Messages that wait for one batch. Further ones are lost, which Raft tolerates."""


@attrs.define(slots=True)
class _WriteBatch:
    """Operations in order, the last ``Ready`` among them, and the messages that wait for them."""

    operations: list[list[Record] | Job] = attrs.field(factory=list)
    ready_number: int = 0
    size: int = 0
    messages: list[AnyMessage] = attrs.field(factory=list)


class LogWriter:
    """The writes of one member's log. ``future`` is that of the batch in flight."""

    def __init__(self, wal: WriteAheadLog, core: Core, run: RunJob) -> None:
        self._wal = wal
        self._core = core
        self._run = run
        self._next = _WriteBatch()
        self._current = _WriteBatch()
        self._commit_index = core.commit_index  # the last one that was added to a batch
        self._started_tick = 0
        self.future: Future[None] | None = None

    @property
    def is_full(self) -> bool:
        """Whether the disk is too far behind for further entries."""
        return self._next.size >= QUEUED_BYTES_MAX

    def add(self, ready: Ready) -> None:
        """Queue the entries and the hard state of the newest ``Ready``."""
        records: list[Record] = list(ready.entries)
        core = self._core
        # A commit index that came without entries is added once in a tick.
        is_due = core.now_ticks > self._started_tick and core.commit_index > self._commit_index
        if ready.hard_state is not None or is_due:
            records.append(ready.hard_state or core.hard_state)
            self._commit_index = core.commit_index
        self._add_records(records)
        self._next.ready_number = ready.number
        for entry in ready.entries:
            self._next.size += len(entry.data)

    def add_job(self, job: Job) -> None:
        """Queue another file operation. Later votes and acknowledgements wait for it."""
        self._next.operations.append(job)

    def compact(self, base: SnapshotRecord) -> None:
        """Queue the record that the log begins after ``base``. ``Retention`` removes files."""
        self._add_records([base, self._storable_hard_state()])

    def reset(self, base: SnapshotRecord) -> None:
        """Queue the replacement of the log by an empty one after ``base``."""
        self.add_job(partial(self._wal.reset, base, self._storable_hard_state()))

    def store_commit_index(self) -> None:
        """Queue the commit index, so that the next start applies up to it without a leader."""
        if self._core.applied_index > self._commit_index:
            hard_state = self._storable_hard_state()
            self._commit_index = hard_state.commit_index
            self._add_records([hard_state])

    def require_repair(self) -> None:
        """Queue the record that acknowledged entries are lost (see ``Core.repairing``)."""
        stored = self._storable_hard_state()
        self._add_records([HardState(stored.term + 1, None, stored.commit_index, stored.term)])

    def tick(self) -> None:
        """Store the commit index after an election timeout without entries to carry it."""
        core = self._core
        if core.now_ticks - self._started_tick >= core.config.election_timeout_ticks:
            self.store_commit_index()

    def hold(self, messages: Sequence[AnyMessage]) -> bool:
        """Keep messages until everything that was added is synced; return False if it is."""
        if self._next.operations:
            held = self._next.messages
        elif self.future is not None:
            held = self._current.messages
        else:
            return False
        for message in messages:
            if held and _replaces(message, held[-1]):
                held[-1] = message
            elif len(held) < HELD_MESSAGES_MAX:
                held.append(message)
        return True

    def start(self) -> bool:
        """Begin the next batch, unless it is empty or another is in flight."""
        if self.future is not None or not self._next.operations:
            return False
        self._current, self._next = self._next, _WriteBatch()
        self._started_tick = self._core.now_ticks
        operations, self._current.operations = self._current.operations, []
        self.future = self._run(partial(self._write, operations))
        return True

    def finish(self) -> Sequence[AnyMessage]:
        """Report a batch that has ended to the core, and return the messages that waited for it.

        Raises:
            StorageError: the batch failed. No other one is started.
        """
        if self.future is None or not self.future.done():
            return ()
        self.future.result()
        self.future = None
        self._core.persisted(self._current.ready_number)
        return self._current.messages

    def close(self) -> None:
        """Write what is queued, unless a batch has failed, and close the log."""
        self.future = self._run(partial(self._close, self.future, self._next.operations))
        self._next = _WriteBatch()

    def _storable_hard_state(self) -> HardState:
        # Committed entries may be missing on this disk, with others in their place.
        hard_state = self._core.hard_state
        on_disk = min(hard_state.commit_index, self._core.log.persisted_index)
        return attrs.evolve(hard_state, commit_index=on_disk)

    def _add_records(self, records: list[Record]) -> None:
        operations = self._next.operations
        if operations and isinstance(operations[-1], list):
            operations[-1].extend(records)
        else:
            operations.append(records)

    # -- in the thread of the log -------------------------------------------------------------

    def _write(self, operations: Sequence[list[Record] | Job]) -> None:
        try:
            for operation in operations:
                if isinstance(operation, list):
                    self._wal.append(operation)
                else:
                    operation()
        except OSError as error:
            raise file_error("writing to the data directory failed", error) from error

    def _close(self, last: Future[None] | None, operations: Sequence[list[Record] | Job]) -> None:
        try:
            if last is None or last.exception() is None:
                self._write(operations)
        finally:
            self._wal.close()


def _replaces(message: AnyMessage, earlier: AnyMessage) -> bool:
    """Whether a message acknowledges at least the same entries as an earlier one."""
    return (
        isinstance(message, AppendEntriesResponse)
        and isinstance(earlier, AppendEntriesResponse)
        and message.success
        and earlier.success
        and message.term == earlier.term
        and message.match_index >= earlier.match_index
    )
