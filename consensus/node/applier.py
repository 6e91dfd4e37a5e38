"""Applies committed commands to the state machine, and takes and restores its snapshots."""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import math
import time
from collections import deque
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from concurrent.futures import Future, wait
from functools import partial
from itertools import accumulate, count, repeat
from typing import Any, Final

from consensus.codec import InvalidValue
from consensus.codec.snapshot import snapshot_error
from consensus.engine import Engine
from consensus.errors import (
    ConsensusError,
    DataDamaged,
    OutcomeUnknown,
    SnapshotFailed,
    StateUnavailable,
    StorageError,
)
from consensus.group.discarded import set_aside
from consensus.group.durable import MACHINES_DIRECTORY
from consensus.group.failures import messages
from consensus.group.failures.progress import ReplayProgress
from consensus.group.failures.resolver import Pause, Resolver
from consensus.group.failures.votes import PREFIX
from consensus.group.machine import PlainGroupMachine
from consensus.machines.adapter import adapter_of
from consensus.machines.exceptions import UncertainFailure
from consensus.machines.unknown_calls import UnknownCall
from consensus.node.proposals import ProposalQueue
from consensus.runtime.clock import SteadyClock
from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.state_guard import StateGuard
from consensus.runtime.steps import call_when_done, is_waiting, wait_steps
from consensus.statemachine import (
    SLICE_S,
    StateMachine,
    StateSnapshot,
    Step,
    Steps,
    T,
    failed_entry,
    freeze,
)
from consensus.types import Committed, EngineStatus, Entry, Position

log = get_logger(__name__)

SLOW_APPLY_S: Final = 0.5
"""A batch that takes longer to apply is logged: the member sends no heartbeats meanwhile."""

SLOW_APPLY_LOG_INTERVAL_S: Final = 10.0
"""Shortest time between two such log lines."""

MERGED_COMMANDS_MAX: Final = 1000
"""Batches that waited for another thread are applied together, up to this many commands."""

_new: Final = tuple.__new__
_VOTE_PREFIXES: Final = repeat(PREFIX)

Batch = Sequence[Committed]


class Applier:
    """Applies committed commands to one state machine in log order.

    One task runs at a time, in steps: applying a batch, freezing a snapshot, or other work for
    which the state must not change. Batches that are committed meanwhile wait. They also wait
    while the member is paused at a command; see ``consensus.group.failures``.

    Args:
        machine: the state machine; ``start`` replaces it.
        engine: delivers the commands.
        clock: follows the timestamps of applied commands.
        proposals: receives the results.
        resolver: receives the votes in the log, and decides where the member pauses.
        halt: ``Node.halt``, called if the machine fails; nothing is applied afterwards.
        rebuild: called with the reason if the machine's data on disk are damaged.
    """

    def __init__(
        self,
        machine: StateMachine,
        engine: Engine,
        clock: SteadyClock,
        proposals: ProposalQueue,
        resolver: Resolver,
        *,
        halt: Callable[..., None],
        rebuild: Callable[[str], None],
    ) -> None:
        self._machine = self._own_machine = machine
        self._name = type(machine).__name__
        self._clock = clock
        self._proposals = proposals
        proposals.unapplied = self.unapplied
        self._engine = engine
        self._resolver = resolver
        self._halt = halt
        self._rebuild = rebuild
        self.guard = StateGuard()
        """Each step waits for the query that another thread runs."""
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
        self._restoring = self._is_stopping = False
        self._step_began_s = 0.0
        self._deferred: deque[Batch] = deque()
        self._next_slice: asyncio.Handle | None = None
        self._slow_apply_logged_s = -math.inf
        self._failed: ConsensusError | None = None
        self._at_start: EngineStatus | None = None
        self._progress: ReplayProgress | None = None
        self._careful_until: float = math.inf
        """Commands up to this index are applied with a record of the progress."""
        self._held: Pause | None = None
        """No batch begins before it is done."""
        self._paused = asyncio.Event()
        self.stopped_at = range(0)
        """The commands of which one has halted the member."""

    def start(self, machine: StateMachine) -> None:
        """Continue from the position that the machine has on disk."""
        self._machine = machine
        self._set_applied(machine.position())

    @property
    def delivered_index(self) -> int:
        """The index of the last command that the engine has delivered."""
        return self._resolver.delivered_index

    def engine_started(self) -> EngineStatus:
        """Note where the log of the member's last run has ended."""
        self._at_start = self._at_start or self._engine.status()
        return self._at_start

    async def stop(self) -> None:
        """Apply no further batch, and record that for the next start. The engine still runs."""
        self._is_stopping = True
        with contextlib.suppress(ConsensusError):  # the disk has failed
            if self._progress is not None:
                await wait_steps(self._resolver.close_steps())

    def crash(self) -> None:
        """Record nothing at the stop, like a process that is killed. The node must have halted."""
        self._progress = None

    def close(self) -> None:
        """Stop freezing snapshots: the machine is about to be closed."""
        self._clear_deferred()
        self.guard.close()
        if self._progress is not None and not (self.stopped_at or self._resolver.paused_index):
            self._progress.record(range(0))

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
        """Wait until the batches that the engine has delivered so far are applied, or a pause."""
        if (self._applying or self._deferred) and not (self._failed or self._paused.is_set()):
            await self._unless_paused(self.wait_applied(self.delivered_index))

    def pause_reason(self) -> str:
        """Return why the member is paused, or ""."""
        return self._resolver.problem()

    async def wait_paused(self, index: int) -> None:
        """Wait until the member is paused, or has applied ``index``."""
        await self._unless_paused(self.wait_applied(index))

    async def _unless_paused(self, waiting: Coroutine[Any, Any, Any]) -> None:
        tasks = asyncio.create_task(waiting), asyncio.create_task(self._paused.wait())
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            unfinished = [task.cancel() for task in tasks]
        if not unfinished[0]:
            tasks[0].result()

    def apply(self, batch: Batch) -> None:
        """Apply a batch, or defer it while a snapshot is frozen or another batch is applied."""
        if not batch or self._failed or self._is_stopping:
            return
        self._resolver.delivered_index = batch[-1].index + len(batch[-1].commands) - 1
        for run in batch:
            if any(map(bytes.startswith, run.commands, _VOTE_PREFIXES)):
                self._read_votes(run)
        if self._tasks or self._deferred:
            self._deferred.append(batch)
            return
        self._begin_batch(batch)
        self._step()
        self._schedule()

    def _read_votes(self, run: Committed) -> None:
        for index, command in enumerate(run.commands, run.index):
            if command.startswith(PREFIX):
                self._resolver.read_ahead(command, index)
                self._proposals.resolve([run.after(index - 1).up_to(index)], [None])

    def unapplied(self) -> Batch:
        """Return the delivered commands that are not completely applied, in log order."""
        return [run for batch in (self._applying, *self._deferred) for run in batch]

    def finish_applying(self) -> None:
        """Apply the rest of a batch without pauses, so that the state is that of ``applied``."""
        while self._applying and not self._failed and type(self._awaited) is not Pause:
            if self._awaited is not None:
                wait([self._awaited])
            self._step()
        self._schedule()

    async def between_batches(self) -> None:
        """Wait for the end of the running batch. No other begins before the caller's next await."""
        while (self._applying or self.guard.reading()) and not (
            self._failed or self._paused.is_set()
        ):
            reached = asyncio.Event()
            resume: Future[None] = Future()
            self._add_task(_pause(reached, resume))
            try:
                await self._unless_paused(reached.wait())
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
        if type(self._awaited) is Pause:
            raise StateUnavailable(self._resolver.problem())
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
            self._awaited = self.guard.reading() or next(self._tasks[0])
        except BaseException as error:
            self._tasks.popleft()
            self._applying = ()
            if not isinstance(error, StopIteration):
                raise
        if self._awaited is not None:
            self._merges = True
            if type(self._awaited) is Pause:
                self._set_paused()
            resume = partial(self._resume, self._awaited)
            call_when_done(self._awaited, asyncio.get_running_loop(), resume)

    def _resume(self, done: Future[Any]) -> None:
        if self._awaited is done:
            self._awaited = None
            if self._next_slice is None:
                self._run_slice()

    def _set_paused(self) -> None:
        if self._progress is not None:
            self._progress.record(range(index := self._resolver.paused_index, index + 1))
        self._paused.set()
        self._proposals.refusal = self._resolver.problem

    def _end_pause(self) -> None:
        if self._paused.is_set() and not self._resolver.paused_index:
            self._paused.clear()
            self._proposals.refusal = None
            if self._progress is not None:
                self._progress.record(range(0))

    def _has_work(self) -> bool:
        has_batch = bool(self._deferred) and not is_waiting(self._held)
        return (bool(self._tasks) or has_batch) and self._awaited is None

    def _schedule(self) -> None:
        if (self._tasks or self._deferred) and self._next_slice is None and self._has_work():
            self._next_slice = asyncio.get_running_loop().call_soon(self._run_slice)

    def _begin_batch(self, batch: Batch) -> None:
        self._applying = batch
        self._tasks.append(self._apply_steps(batch))

    def _apply_steps(self, batch: Batch) -> Steps[None]:
        entries = _entries(batch, self.applied.clock_ms)
        first = entries[0].index
        if first != self.applied.index + 1:
            self._halt(
                f"the engine delivered index {first} after index {self.applied.index} was applied"
            )
            return
        try:
            if first <= self._careful_until or self._resolver.marked:
                yield from self._apply_in_parts(entries)
            else:
                self._finish(batch, entries, (yield from self._machine.apply_steps(entries)))
        except DataDamaged as error:
            self._rebuild(str(error))
        except StorageError as error:
            self._halt(f"the state machine failed: {error}. Remove the cause and start it again")
        except (Exception, SystemExit) as error:
            self._halt_at_command(error, self.stopped_at or range(first, entries[-1].index + 1))

    def _finish(self, batch: Batch, entries: list[Entry], results: list[Any]) -> None:
        if len(results) != len(entries):
            raise RuntimeError(f"{len(results)} results for {len(entries)} entries")
        duration_s = time.monotonic() - self._step_began_s
        if duration_s > SLOW_APPLY_S:
            self._log_slow_apply(entries, duration_s)
        self._proposals.resolve(batch, results)
        term, index, clock_ms, _ = entries[-1]
        self._set_applied(Position(index, term, clock_ms, self.applied.group_id))
        if self._paused.is_set():
            self._end_pause()

    def _apply_in_parts(self, entries: list[Entry]) -> Steps[None]:
        """Apply a batch that is replayed, or may contain votes or commands with a verdict."""
        resolver, progress = self._resolver, self._progress
        if progress is None:
            at_start = self.engine_started()
            progress = ReplayProgress(self._engine.data_directory, at_start.log_index)
            self._progress, self._careful_until = progress, progress.last_index
            yield from resolver.open_steps(at_start, self.applied.index)
        results: list[Any]
        while entries:
            first = entries[0].index
            if first in resolver.marked and (pause := resolver.hold(first)) is not None:
                self._deferred.appendleft(self._applying)
                self._held = pause
                call_when_done(pause, asyncio.get_running_loop(), self._schedule)
                return self._set_paused()
            self._end_pause()
            part = progress.next_part(range(first, entries[-1].index + 1), resolver.marked)
            if is_replay := first <= progress.last_index:
                progress.record(part)
            try:
                if entries[0].command.startswith(PREFIX):
                    yield from resolver.vote_steps(entries[0])
                    results = [None]
                else:
                    results = yield from self._machine.apply_steps(entries[: len(part)])
            except (Exception, SystemExit):
                self.stopped_at = part
                raise
            if is_replay:
                progress.record(range(0))
            resolver.marked.difference_update(part)
            done, self._applying = _split(self._applying, part.stop)
            self._finish(done, entries[: len(part)], results)
            entries = entries[len(part) :]

    def _halt_at_command(self, error: BaseException, indexes: range) -> None:
        if (failed := failed_entry(error)) is not None and failed.entry.index in indexes:
            indexes = range(failed.entry.index, failed.entry.index + 1)
        self.stopped_at = indexes
        if self._progress is not None:
            self._progress.record(indexes)
        place = "at" if len(indexes) == 1 else "in the batch that begins at"
        self._halt_after(
            error.error if isinstance(error, UncertainFailure) else error,
            f"the state machine failed {place} index {indexes[0]}: {{}}. Nothing later was "
            "applied. Fix the machine's code and start the node again: it continues from there. "
            + messages.after_halt(indexes),
        )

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
        """Discard the machine's state, which is damaged or belongs to another log."""
        log.warning("discarding local state", reason=reason)
        self._clear_deferred()
        directory = self._engine.data_directory
        if isinstance(self._machine, PlainGroupMachine) and directory is not None:
            adapter = adapter_of(self._own_machine)
            set_aside(adapter, directory / MACHINES_DIRECTORY / adapter.default_name)
        self._machine.discard()
        self.applied = Position()

    def snapshot(self) -> tuple[Position, StateSnapshot]:
        """Return a snapshot of the machine and its position.

        Raises:
            SnapshotFailed: the machine's ``snapshot`` raised an exception, or the node halted.
        """
        if self.guard.reading():
            raise StateUnavailable("a query is running")
        self.finish_applying()
        if self._failed:  # the state may contain a part of a batch
            raise SnapshotFailed("the node has halted")
        if self._paused.is_set():
            raise StateUnavailable(f"this member is paused at index {self._resolver.paused_index}")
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
        while self._has_work():
            if self._failed:
                self._clear_deferred()
                return
            if not self._tasks:
                self._begin_batch(self._next_batch())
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
        self._awaited = self._held = None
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
            while self._applying and not self._failed and type(self._awaited) is not Pause:
                yield self._awaited
                if self._applying and not is_waiting(self._awaited):
                    self._step()
        self._clear_deferred()
        self._restoring = True
        try:
            yield from self.guard.between_reads(self._machine.restore_steps(chunks, position))
            yield from self._resolver.restored_steps(position.index)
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
        self._end_pause()


def _split(batch: Batch, index: int) -> tuple[Batch, Batch]:
    """Return the commands before ``index``, and the others."""
    before = [run.up_to(min(run.last_index, index - 1)) for run in batch if run.index < index]
    return before, [run.after(index - 1) for run in batch if run.last_index >= index]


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
