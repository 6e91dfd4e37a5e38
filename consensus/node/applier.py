"""Applies committed commands to the state machine, and takes and restores its snapshots."""

from __future__ import annotations

import asyncio
import heapq
import math
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from functools import partial
from itertools import accumulate, count, repeat
from typing import Any, Final

from consensus.errors import (
    ConsensusError,
    DataDamaged,
    OutcomeUnknown,
    SnapshotFailed,
    StorageError,
)
from consensus.machines.codec import InvalidValue, snapshot_error
from consensus.machines.unknown_calls import UnknownCall
from consensus.node.proposals import ProposalQueue
from consensus.runtime.clock import SteadyClock
from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.steps import call_when_done, is_waiting
from consensus.statemachine import SLICE_S, StateMachine, StateSnapshot, Step, Steps, T, freeze
from consensus.types import Committed, Entry, Position

log = get_logger(__name__)

SLOW_APPLY_S: Final = 0.5
"""A batch that takes longer to apply is logged: the member sends no heartbeats meanwhile."""

SLOW_APPLY_LOG_INTERVAL_S: Final = 10.0
"""Shortest time between two such log lines."""

MERGED_COMMANDS_MAX: Final = 1000
"""Batches that waited for another thread are applied together, up to this many commands."""

_new: Final = tuple.__new__

Batch = Sequence[Committed]


class Applier:
    """Applies committed commands to one state machine in log order.

    One task runs at a time, in steps: applying a batch, freezing a snapshot, or other work for
    which the state must not change. Batches that are committed meanwhile wait.

    Args:
        machine: the state machine; ``start`` replaces it.
        clock: follows the timestamps of applied commands.
        proposals: receives the results.
        halt: ``Node.halt``, called if the machine fails; nothing is applied afterwards.
        rebuild: called with the reason if the machine's data on disk are damaged.
    """

    def __init__(
        self,
        machine: StateMachine,
        clock: SteadyClock,
        proposals: ProposalQueue,
        *,
        halt: Callable[..., None],
        rebuild: Callable[[str], None],
    ) -> None:
        self._machine = machine
        self._name = type(machine).__name__
        self._clock = clock
        self._proposals = proposals
        self._halt = halt
        self._rebuild = rebuild
        self.applied = Position()
        """Position of the last applied command."""
        self._waiters: list[tuple[int, int, asyncio.Future[None]]] = []
        self._waiter_count = 0
        self._tasks: deque[Steps[None]] = deque()
        """The running task, and those that run before the next batch."""
        self._applying: Batch = ()
        """The batch of which the state may contain a part."""
        self._awaited: Step = None
        self._merges = False
        self._restoring = False
        self._step_began_s = 0.0
        self._delivered_index = 0
        self._deferred: deque[Batch] = deque()
        self._next_slice: asyncio.Handle | None = None
        self._slow_apply_logged_s = -math.inf
        self._failed: ConsensusError | None = None

    def start(self, machine: StateMachine) -> None:
        """Continue from the position that the machine has on disk."""
        self._machine = machine
        self._set_applied(machine.position())

    def close(self) -> None:
        """Stop freezing snapshots: the machine is about to be closed."""
        self._clear_deferred()

    def fail(self, error: ConsensusError) -> None:
        """Apply nothing further, and raise ``error`` in callers of ``wait_applied``."""
        self._failed = error
        for _, _, future in self._waiters:
            if not future.done():
                future.set_exception(error)
        self._waiters.clear()
        self._schedule()

    async def wait_applied(self, index: int) -> None:
        """Wait until the machine has applied ``index``."""
        if self.applied.index >= index:
            return
        if self._failed:
            raise self._failed
        future: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiter_count += 1
        heapq.heappush(self._waiters, (index, self._waiter_count, future))
        await future

    async def wait_delivered(self) -> None:
        """Wait until the batches that the engine has delivered so far are applied."""
        if (self._applying or self._deferred) and not self._failed:
            await self.wait_applied(self._delivered_index)

    def apply(self, batch: Batch) -> None:
        """Apply a batch, or defer it while a snapshot is frozen or another batch is applied."""
        if not batch or self._failed:
            return
        self._delivered_index = batch[-1].index + len(batch[-1].commands) - 1
        if self._tasks or self._deferred:
            self._deferred.append(batch)
            return
        self._tasks.append(self._apply_steps(batch))
        self._step()
        self._schedule()

    def unapplied(self) -> Batch:
        """Return the delivered commands that are not completely applied, in log order."""
        return [run for batch in (self._applying, *self._deferred) for run in batch]

    def finish_applying(self) -> None:
        """Apply the rest of a batch without pauses, so that the state is that of ``applied``."""
        while self._applying and not self._failed:
            if self._awaited is not None:
                wait([self._awaited])
            self._step()
        self._schedule()

    async def between_batches(self) -> None:
        """Wait for the end of the running batch. No other begins before the caller's next await."""
        while self._applying and not self._failed:
            reached = asyncio.Event()
            resume: Future[None] = Future()
            self._add_task(_pause(reached, resume))
            try:
                await reached.wait()
            finally:
                resume.set_result(None)

    async def run_between_batches(self, steps: Steps[T]) -> T:
        """Run steps during which the state does not change, and return their result.

        Raises:
            SnapshotFailed: the state was replaced meanwhile, or the node has stopped.
        """
        result: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        if self._restoring:
            raise SnapshotFailed("the state is being restored")
        self._add_task(_deliver(steps, result))
        return await result

    def _add_task(self, task: Steps[None]) -> None:
        next(task)  # enters its ``try``, so that closing the task has an effect
        self._tasks.append(task)
        self._schedule()

    def _step(self) -> None:
        """Run the next step of the first task."""
        self._step_began_s = time.monotonic()
        self._awaited = None
        try:
            self._awaited = next(self._tasks[0])
        except BaseException as error:
            self._tasks.popleft()
            self._applying = ()
            if not isinstance(error, StopIteration):
                raise
        if self._awaited is not None:
            self._merges = True
            resume = partial(self._resume, self._awaited)
            call_when_done(self._awaited, asyncio.get_running_loop(), resume)

    def _resume(self, done: Future[Any]) -> None:
        if self._awaited is done:
            self._awaited = None
            if self._next_slice is None:
                self._run_slice()

    def _schedule(self) -> None:
        if (self._tasks or self._deferred) and self._next_slice is None and self._awaited is None:
            self._next_slice = asyncio.get_running_loop().call_soon(self._run_slice)

    def _apply_steps(self, batch: Batch) -> Steps[None]:
        self._applying = batch
        entries = _entries(batch, self.applied.clock_ms)
        first, last = entries[0], entries[-1]
        if first.index != self.applied.index + 1:
            self._halt(
                f"the engine delivered index {first.index} "
                f"after index {self.applied.index} was applied"
            )
            return
        try:
            results = yield from self._machine.apply_steps(entries)
            if len(results) != len(entries):
                raise RuntimeError(f"{len(results)} results for {len(entries)} entries")
        except DataDamaged as error:
            self._rebuild(str(error))
            return
        except StorageError as error:
            self._halt(f"the state machine failed: {error}. Remove the cause and start it again")
            return
        except (Exception, SystemExit) as error:
            self._halt_after(
                error,
                f"the state machine failed in the batch that begins at index {first.index}: {{}}. "
                "Nothing later was applied. Fix the machine's code and start the node again: it "
                "continues from there",
            )
            return
        duration_s = time.monotonic() - self._step_began_s
        if duration_s > SLOW_APPLY_S:
            self._log_slow_apply(entries, duration_s)
        self._proposals.resolve(batch, results)
        self._set_applied(Position(last.index, last.term, last.clock_ms, self.applied.group_id))

    def _halt_after(self, error: BaseException, reason: str) -> None:
        """Halt with ``error`` in ``reason``. Messages that may quote user data are not logged."""
        log.error("the state machine failed", exc_info=without_message(error))
        kind = type(error).__name__
        of_system = isinstance(error, OSError) and error.errno is not None
        loggable = of_system or isinstance(error, UnknownCall | InvalidValue | ConsensusError)
        self._halt(reason.format(f"{kind}: {error}"), "" if loggable else reason.format(kind))

    def _set_applied(self, position: Position) -> None:
        self.applied = position
        self._clock.advance_to(position.clock_ms)
        waiters = self._waiters
        while waiters and waiters[0][0] <= position.index:
            _, _, future = heapq.heappop(waiters)
            if not future.done():
                future.set_result(None)

    def _log_slow_apply(self, entries: Sequence[Entry], duration_s: float) -> None:
        now_s = time.monotonic()
        if now_s - self._slow_apply_logged_s >= SLOW_APPLY_LOG_INTERVAL_S:
            self._slow_apply_logged_s = now_s
            log.warning(
                "the state machine blocked this member while it applied commands; apply must not "
                "block, or the group elects another leader",
                seconds=round(duration_s, 3),
                commands=len(entries),
                first_index=entries[0].index,
            )

    def discard(self, reason: str) -> None:
        """Discard the machine's state, which belongs to another log."""
        log.warning("discarding local state", reason=reason)
        self._clear_deferred()
        self._machine.discard()
        self.applied = Position()

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a snapshot of the machine and its position.

        Raises:
            SnapshotFailed: the machine's ``snapshot`` raised an exception, or the node halted.
        """
        self.finish_applying()
        if self._failed:  # the state may contain a part of a batch
            raise SnapshotFailed("the node has halted")
        position, snapshot = self.applied, self._begin_snapshot()
        self._tasks.append(step for step in snapshot.freeze_steps())
        if self._next_slice is None:
            self._run_slice()
        return position, snapshot

    def snapshot_steps(self) -> Steps[tuple[Position, StateSnapshot]]:
        """Return the same as ``snapshot``, frozen completely; for ``run_between_batches``."""
        snapshot = yield from freeze(self._begin_snapshot())
        return self.applied, snapshot

    def _begin_snapshot(self) -> StateSnapshot:
        try:
            return self._machine.snapshot()
        except ConsensusError:
            raise
        except Exception as error:
            raise snapshot_error(self._name, error) from error

    def _run_slice(self) -> None:
        """Run tasks, then apply deferred batches, for up to ``SLICE_S``."""
        self._next_slice = None
        deadline_s = time.monotonic() + SLICE_S
        while (self._tasks or self._deferred) and self._awaited is None:
            if self._failed:
                self._clear_deferred()
                return
            if not self._tasks:
                self._tasks.append(self._apply_steps(self._next_batch()))
            self._step()
            if time.monotonic() >= deadline_s:
                break
        self._schedule()

    def _next_batch(self) -> Batch:
        batch = list(self._deferred.popleft())
        end = batch[0].index + (MERGED_COMMANDS_MAX if self._merges else 0)
        while self._deferred and self._deferred[0][-1].last_index < end:
            batch += self._deferred.popleft()
        self._merges = False
        return batch

    def _clear_deferred(self) -> None:
        while self._tasks:
            self._tasks.popleft().close()
        self._applying = ()
        self._awaited = None
        self._deferred.clear()
        if self._next_slice is not None:
            self._next_slice.cancel()
            self._next_slice = None

    def restore_steps(self, position: Position, chunks: Iterable[bytes]) -> Iterator[Step]:
        """Replace the machine's state with a snapshot, in steps.

        Pending proposals fail with ``OutcomeUnknown``: the snapshot may contain them.
        """
        if self._applying and self._awaited is not None:  # another thread may be committing it
            self._deferred.clear()
            while self._applying and not self._failed:
                yield self._awaited
                if self._applying and not is_waiting(self._awaited):
                    self._step()
        self._clear_deferred()
        self._restoring = True
        try:
            yield from self._machine.restore_steps(chunks, position)
        except Exception as error:
            reason = f"the snapshot at index {position.index} could not be restored: {{}}"
            self._halt_after(error, reason)
            return
        finally:
            self._restoring = False
        self._proposals.fail_sent(
            OutcomeUnknown("a snapshot replaced the part of the log that may hold the proposal")
        )
        self._set_applied(position)


def _pause(reached: asyncio.Event, resume: Future[None]) -> Steps[None]:
    try:
        yield None
    finally:
        reached.set()
    yield resume


def _deliver(steps: Steps[T], result: asyncio.Future[T]) -> Steps[None]:
    failure: Exception = SnapshotFailed("the state was replaced, or the node has stopped")
    try:
        yield None
        if not result.done():
            value = yield from steps
            if not result.done():
                result.set_result(value)
    except Exception as error:
        failure = error
    finally:
        if not result.done():
            result.set_exception(failure)


def _entries(batch: Batch, clock_ms: int) -> list[Entry]:
    """Return the commands of a batch with timestamps that never decrease.

    Args:
        clock_ms: timestamp of the command before the batch.
    """
    entries: list[Entry] = []
    for term, index, _, _, _, clocks_ms, commands in batch:
        clocks = [max(clock_ms, clocks_ms[0]), *clocks_ms[1:]]
        fields = zip(repeat(term), count(index), accumulate(clocks, max), commands)
        entries += map(_new, repeat(Entry), fields)
        clock_ms = entries[-1].clock_ms
    return entries
