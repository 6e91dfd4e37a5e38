"""The replicated time of a group: its timers, the offset of its dates, and its identity.

The leader changes it with calls of the machine ``$time``, which the group applies itself:

- ``run(machine, key)`` runs the timer with that key, if it is pending and due. For a timer at a
  local time it also has ``local``, and the ``day`` and ``due_ms`` that the leader has computed.
  In logs of release 0.3 it has the timer's number as ``timer`` in place of ``key``. From release
  0.13, the timer can be a job that a command has pushed, and then also needs room in its queue.
- ``set_offset(offset_ms, back)`` sets the difference between ``context.now()`` and
  ``Entry.clock_ms``. Without ``back`` the offset only grows.
- ``resume(from_ms, offset_ms, group_id)`` is the entry at which ``Entry.clock_ms`` jumps from
  ``from_ms`` to its own timestamp. Durations do not count that time, but periodic timers do.
  From release 0.13, the one that begins a restored group also has the leader's ``wall_ms`` and
  ``saved_index``; see ``consensus.runtime.restores``.

From release 0.13, any member can log these for an operator:

- ``retry(machine, command, key)`` makes the matching kept timers due, and ``discard`` with the same
  arguments removes them. An empty ``command`` or ``key`` matches all.
"""

from __future__ import annotations

import asyncio
import heapq
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from operator import itemgetter
from typing import Any, Final

from consensus.machines.commands.unknown_calls import UnknownCall
from consensus.machines.outcomes.results import ErrorResult, error_name
from consensus.machines.router import Router, missing_machine_parts
from consensus.machines.signatures.encoding import decode_call, encode_call, prefix_of
from consensus.machines.timers.jobs import PUSH, is_queue, pushed_jobs
from consensus.machines.timers.pending import UNLIMITED, Room, Timer, Timers
from consensus.runtime.behaviours import (
    FAILED_TIMERS_KEPT,
    KEYED_TIMER_RUNS,
    PERIODS_INCLUDE_DOWNTIME,
    TIMERS_SURVIVE_SKIP,
)
from consensus.runtime.clock import UNSET_BEFORE_MS
from consensus.runtime.logs import get_logger
from consensus.runtime.restores import Restore
from consensus.services import names
from consensus.services.snapshots import LINE_ITEMS, LinesSnapshot, read_lines
from consensus.services.time.comparison import FrozenTimers
from consensus.services.time.failing import FAILURES, FailingTimers, TimerFailure, TimerRun
from consensus.statemachine import GroupTime, StateSnapshot, Steps
from consensus.types import Entry

log = get_logger(__name__)

TIME: Final = "$time"
"""The name of that machine, and of its section in snapshots."""
MISSED_RUNS_MAX: Final = 1000
LATEST_RUNS_MAX: Final = 10_000
_LISTED_KEY_CHARACTERS: Final = 200
"""``retry`` and ``discard`` accept a key as reports list it: these characters, and three dots."""


def encode_command(method: str, **arguments: Any) -> bytes:
    """Return a call of ``$time`` as it is logged."""
    return prefix_of(TIME) + encode_call(method, arguments, checked=True)


def _matches(timer: Timer, command: str, key: str) -> bool:
    keys = "", timer.key, f"{timer.key[:_LISTED_KEY_CHARACTERS]}..."
    return command in ("", timer.method) and key in keys


class Schedule:
    """The timers of all machines. It is false while a snapshot does not need it."""

    def __init__(self, router: Router, time: GroupTime) -> None:
        self._router = router
        self.time = time
        self.timers: dict[str, Timers] = {}
        self.job_pushed = asyncio.Event()
        """Set when a command has pushed a job. It ends the pause of the ``TimerRunner``."""
        self._run: TimerRun | None = None
        """The run that ``take`` has begun, until its command has a result."""
        self._may_keep = False
        """Whether the timer of that run is kept if its command fails."""
        self._failing = FailingTimers()
        self._frozen: FrozenTimers | None = None
        self.missed_runs: deque[int] = deque(maxlen=MISSED_RUNS_MAX)
        """The last entries whose number has found no timer, although a timer was due. In a replay
        that skips commands, they show that the numbers have changed."""
        self.latest_runs: deque[tuple[int, str, str]] = deque(maxlen=LATEST_RUNS_MAX)
        """The index, machine and method of recent runs, since the log does not name the method."""

    def __bool__(self) -> bool:
        return bool(self.timers or self.time.offset_ms or self.time.group_id)

    def current_name(self, machine: str) -> str:
        """Return the name of a machine that may have been the only one; "" if it is skipped."""
        return names.current_name(self._router, machine)

    def apply_changes(self, machine: str, index: int, texts: Sequence[str]) -> None:
        """Apply the changes that the command of ``machine`` at ``index`` has made."""
        if own := [text for text in texts if not text.startswith(PUSH)]:
            self._timers_of(machine).apply_changes(index, own)
        for queue, timer in pushed_jobs(index, texts):
            if name := self._queue_name(queue):
                self._timers_of(name).add_job(timer)
                self.job_pushed.set()
            else:
                log.warning("a job is discarded, because its queue is skipped", queue=queue)

    def _queue_name(self, queue: str) -> str:
        """Like ``current_name``, but halt instead of losing jobs that no operator has given up."""
        if not (name := self.current_name(queue)) and queue not in self._router.skipped:
            raise UnknownCall(". ".join(missing_machine_parts(queue)))
        return name

    def _room(self, machine: str) -> Room:
        """Return what fits into a queue. Between two runs of commands, all members agree on it."""
        queue: Any = getattr(self._router.adapters.get(machine), "machine", None)
        return queue._raftyard_room_for_jobs() if is_queue(queue) else UNLIMITED

    def _timers_of(self, machine: str, changes: int = 0) -> Timers:
        if machine not in self.timers:
            adapter = self._router.with_methods.get(machine)
            classes = adapter.table.codec.classes if adapter else None
            self.timers[machine] = Timers(changes, classes)
        return self.timers[machine]

    def call_of(self, request: Mapping[str, Any], clock_ms: int) -> bytes:
        """Return the call that a ``run`` with these arguments would apply; b"" if none."""
        timers = self.timers.get(name := self.current_name(request["machine"]))
        offset_ms = self.time.offset_ms
        number = timers.find(request, clock_ms, offset_ms, self._room(name)) if timers else 0
        return timers.pending[number].call.encode() if timers and number else b""

    def take(self, entry: Entry) -> tuple[str, list[Entry]] | None:
        """Return the machine and the call of the timer that an entry runs, if it is still due."""
        call, offset_ms = decode_call(entry.command), self.time.offset_ms
        name = self.current_name(call.arguments["machine"]) if call.method == "run" else ""
        if (timers := self.timers.get(name)) is None:
            return None
        timer = timers.take(call.arguments, entry.clock_ms, offset_ms, self._room(name))
        if timer is None:
            is_due = any(due_ms <= entry.clock_ms for due_ms, _ in timers.earliest(offset_ms))
            if is_due and "timer" in call.arguments:
                self.missed_runs.append(entry.index)
            return None
        next_number = timers.changes if timer.every_ms else 0
        self._run = TimerRun(entry.index, name, timer, entry.clock_ms, next_number)
        self.latest_runs.append((entry.index, name, timer.method))
        self._may_keep = not timer.every_ms and FAILED_TIMERS_KEPT.applies_in(self.time.release)
        return name, [entry._replace(command=timer.call.encode())]

    def command_failed(self, index: int, *, is_skipped: bool) -> None:
        """Note that the command at ``index`` was skipped, or has failed by a vote.

        A vote ends the command's timer, which would stop the group again in each further run. A job
        is kept instead. Its error is a fixed text, because members may have seen different ones.
        """
        run = self._run
        if run is None or run.index != index:
            return
        self._may_keep = False
        if run.timer.is_job:
            error = "a skipped command" if is_skipped else "a failure vote"
            self.timers[run.machine].keep(run.timer, error, run.clock_ms, is_undone=False)
            self._run = None
        if not run.next_number:
            return
        if is_skipped and TIMERS_SURVIVE_SKIP.applies_in(self.time.release):
            log.warning("a run of a periodic timer was skipped; the timer continues", index=index)
        else:
            self.timers[run.machine].remove(run.next_number)
            self._run = run._replace(next_number=0)
            log.error("a periodic timer has ended with a failed or skipped command", index=index)

    def note_results(self, indexes: Sequence[int], results: Sequence[Any]) -> None:
        """Take the results of commands that were applied together. A timer's command is alone."""
        if (run := self._run) is not None and run.index in indexes:
            error = error_name(results[0])
            if run.timer.is_job and type(results[0]) is ErrorResult:
                error = error or "Refused"
            is_kept = error and self._may_keep and self._keep(run, error)
            self._failing.note(run, "" if is_kept else error)
            self._run = None

    def _keep(self, run: TimerRun, error: str) -> bool:
        """Keep the timer of a failed run; return False if its machine has no room for it.

        A replay does not run the commands that a machine has on disk. So the decision may depend on
        the command's result, which such a machine stores, but on nothing else that the run does.
        """
        adapter = self._router.with_methods.get(run.machine)
        method = adapter.table.get(run.timer.method) if adapter else None
        is_undone = bool(adapter and (adapter.always_atomic or (method and method.is_undone)))
        if self.timers[run.machine].keep(run.timer, error, run.clock_ms, is_undone=is_undone):
            return True
        log.error("a failed timer is lost, because too many others are kept", index=run.index)
        return False

    def failing_timers(self) -> list[TimerFailure]:
        """Return the timers whose last run has failed, except for those in ``Timers.failed``."""
        return self._failing.current(self.timers)

    def retry_after_switch(self) -> None:
        """Make the kept timers due whose failed runs were undone. The switch may have a fix."""
        for timers in self.timers.values():
            timers.retry([at for at in timers.failed if not timers.pending[at].needs_operator])

    def change_failed(self, action: str, machine: str, command: str, key: str) -> int:
        """Apply ``retry`` or ``discard``, and return the number of matching timers."""
        if (timers := self.timers.get(self.current_name(machine))) is None:
            return 0
        numbers = [at for at in timers.failed if _matches(timers.pending[at], command, key)]
        if action == "retry":
            timers.retry(numbers)
        else:
            for number in numbers:
                timers.remove(number)
        return len(numbers)

    def effect(self, machine: str) -> int | None:
        """Return what the timers of a machine add to the effect of a failed command.

        Jobs do not count, because an on-disk machine may have run ahead and pushed some.
        """
        timers = self.timers.get(machine)
        if not KEYED_TIMER_RUNS.applies_in(self.time.release):
            return timers.changes if timers else None
        pending = [each for each in timers.pending.values() if not each.is_job] if timers else ()
        return sum(zlib.crc32(f"{each.key} {each.due_ms}".encode()) for each in pending)

    def freeze(self, index: int) -> None:
        """Keep the changes for the comparison with other members; ``index`` is the applied one."""
        changes = {name: timers.take_changes() for name, timers in self.timers.items()}
        if self._frozen is not None:
            for name, earlier in self._frozen.changes.items():
                changes[name] = earlier.followed_by(changes[name])
        self._frozen = FrozenTimers(index, changes)

    def take_frozen(self) -> FrozenTimers | None:
        """Return the changes up to the last ``freeze`` that no earlier call has returned."""
        frozen, self._frozen = self._frozen, None
        return frozen

    def next_ms(self) -> int | None:
        """Return the ``Entry.clock_ms`` at which the first timer is due."""
        return next((due_ms for due_ms, _, _ in self._earliest(1)), None)

    def _earliest(self, limit: int) -> Iterator[tuple[int, str, int]]:
        """Yield the time, machine and number of the first timers, without jobs for a full queue.

        Merging keeps the order of a queue's jobs, which sorting by their times would not.
        """
        offset_ms = self.time.offset_ms
        firsts = [
            [(ms, name, number) for ms, number in each.earliest(offset_ms, limit, self._room(name))]
            for name, each in sorted(self.timers.items())
        ]
        return islice(heapq.merge(*firsts, key=itemgetter(0)), limit)

    def due_commands(
        self, clock_ms: int, limit: int, logged_name: Callable[[str], str] = str
    ) -> list[bytes]:
        """Return the commands that run the first timers that are due.

        ``logged_name`` returns the name by which all members know a machine.
        """
        if (next_ms := self.next_ms()) is None or next_ms > clock_ms:
            return []
        date_ms = clock_ms + self.time.offset_ms
        commands = []
        for due_ms, name, number in self._earliest(limit):
            if due_ms > clock_ms:
                break
            request = self.timers[name].request(number, date_ms)
            commands.append(encode_command("run", machine=logged_name(name), **request))
        return commands

    def set_offset(self, clock_ms: int, offset_ms: int, back: bool) -> None:
        """Apply ``set_offset`` at an entry with this timestamp."""
        if back and offset_ms < self.time.offset_ms:
            self.time.offset_ms = offset_ms
            for timers in self.timers.values():
                timers.date_set_back(clock_ms + offset_ms)
        self.time.offset_ms = max(self.time.offset_ms, offset_ms)

    def resume(self, clock_ms: int, from_ms: int, offset_ms: int, group_id: str) -> None:
        """Apply ``resume`` at an entry with this timestamp."""
        periodic_ms = jump_ms = clock_ms - from_ms
        is_downtime = UNSET_BEFORE_MS <= from_ms <= clock_ms  # not the first setting of the clocks
        if is_downtime and PERIODS_INCLUDE_DOWNTIME.applies_in(self.time.release):
            # The jump also absorbs the offset of earlier steps of the date, which is no downtime.
            periodic_ms = self.time.offset_ms - offset_ms
        self.time.offset_ms, self.time.group_id = offset_ms, group_id
        for timers in self.timers.values():
            timers.postpone(jump_ms, periodic_ms)

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy for ``load_steps``."""
        head = {"offset_ms": self.time.offset_ms, "group_id": self.time.group_id}
        if self.time.restores:
            head["restores"] = self.time.restores
        if failures := self.failing_timers():
            head[FAILURES] = [each.stored_fields() for each in failures]
        copies = [(name, each.changes, each.pending.copy()) for name, each in self.timers.items()]

        def lines() -> Iterator[Any]:
            yield "", head
            for name, changes, pending in sorted(copies):
                numbers = list(pending)
                for first in range(0, len(numbers) or 1, LINE_ITEMS):
                    part = numbers[first : first + LINE_ITEMS]
                    yield name, changes, *([each, *pending[each].stored_fields()] for each in part)

        return LinesSnapshot(lines)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill a new schedule from a snapshot."""
        return read_lines(chunks, self._load)

    def _load(self, machine: str, head: Any, *rows: list[Any]) -> None:
        if not machine:
            self.time.offset_ms, self.time.group_id = head["offset_ms"], head["group_id"]
            self.time.restores = tuple(Restore(*each) for each in head.get("restores", ()))
            self._failing.load(head.get(FAILURES, []), self.current_name)
        elif name := self.current_name(machine):
            timers = self._timers_of(name, head)
            for number, *fields in rows:
                timers.add(number, Timer(*fields))
        elif any(Timer(*fields).is_job for _, *fields in rows):
            self._queue_name(machine)

    def replace(self, loaded: Schedule) -> None:
        """Take the state of another schedule. The machines keep their reference to ``time``."""
        self.timers, self._run, self._frozen = loaded.timers, None, None
        self._failing, self.time.restores = loaded._failing, loaded.time.restores
        self.time.offset_ms, self.time.group_id = loaded.time.offset_ms, loaded.time.group_id
