"""Keeps a member's clock in agreement with its leader's, and dates with a majority of wall clocks.

Each member stamps its own commands, so all clocks must agree. In each term the leader first decides
the time. A follower asks for it, at once and then every ``INTERVAL_S``, and its request carries a
``Reading`` of its own clocks. See docs/library/TIME.md. The invariants:

- A member stamps a command only while it has the time of the current term: as the leader after
  ``_decide_time``, as a follower for ``VALID_S`` after an answer. Otherwise its proposals are held.
- An answer sets a follower's clock only as precisely as its round trip allows. A clock within that
  range stays as it is, and no clock is set before the last applied command.
- The clock for durations never jumps unnoticed: if the state depends on it, the entry ``resume``
  tells all members the size of the jump.
- Dates change their offset only through the log, and only towards a majority of wall clocks.
- Each time that includes a round trip grows with the election timeout, so that a link on which
  Raft works is never too slow for the clock.

The states of a member. Each change of the term or the leader leads to one of the first three:

| state | begins when | proposals | ends with |
|---|---|---|---|
| no leader | ``open``, or the leader is lost | are held | a leader |
| deciding | this member is elected | are held | ``_decide_time`` |
| asking | another member is elected, or ``VALID_S`` has passed | are held | an answer |
| leading | the time is decided; timers run from now on | are sent | |
| following | an answer of this term was precise enough | are sent | ``VALID_S`` without one |
| own wall clock | the leader has a plain machine without this service | are sent | |

Linearizable reads wait until the member has reached one of the last three for the first time.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import secrets
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from consensus.errors import (
    ConsensusError,
    NotLeader,
    ProposalDropped,
    ReadFailed,
    Unsupported,
)
from consensus.node.parts import NodeParts
from consensus.problems import Code, advised
from consensus.runtime.behaviours import NUMBERS_JUMP_AT_RESTORE
from consensus.runtime.clock import UNSET_BEFORE_MS
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.concurrency.threadpool import ThreadPool
from consensus.runtime.logs import get_logger
from consensus.runtime.releases import Release
from consensus.runtime.system.host import boot_id
from consensus.services.checks.problems import Problems
from consensus.services.service import CLOCK_REQUEST, AppliedState, Service
from consensus.services.time.clock_file import FILE, SavedClock, parse_clock
from consensus.services.time.readings import (
    Reading,
    Readings,
    majority_range,
    passed_clock_ms,
    running_clock_ms,
)
from consensus.services.time.schedule import encode_command
from consensus.services.time.timers import TimerRunner
from consensus.statemachine import GroupTime
from consensus.types import EngineStatus, NodeId

log = get_logger(__name__)

INTERVAL_S: Final = 1.0
VALID_S: Final = 10.0
"""For so long after an answer, a follower stamps commands without asking again."""
RETRY_S: Final = 0.02
FIRST_TIMEOUT_S: Final = 0.3
TIMEOUT_S: Final = 2.0
ANSWER_WAIT_S: Final = 0.1
READINGS_WAIT_S: Final = 2.0
"""Longest time for which a new leader waits for readings."""
READING_VALID_S: Final = 3.5
ROUND_TRIP_MS: Final = 100
"""A slower answer does not set a clock. The limit at least doubles with each attempt."""
TOLERANCE_MS: Final = 100
STEP_MS: Final = 1000
"""Dates that are further behind take a step. Smaller differences change the clock's rate."""
DEVIATION_MS: Final = 3000
"""A larger difference is a problem in the status."""
DEVIATION_ROUNDS: Final = 3
"""So many comparisons in a row must show it, because a pause of a process can falsify one."""
SAVE_INTERVAL_MS: Final = 600_000

_TERM_TASK: Final = "keep the time of a term"


class Timekeeper(Service):
    """The clock of one member, from ``start`` to ``close``.

    Without ``start`` the member follows its own wall clock, and its commands never wait.

    Args:
        timers: run while this member leads.
        can_log: returns False for a plain machine, whose log has no entries of ``$time``.
        on_founding: called before the first command of a new group, or on a restored one's leader.
        founding_entries: returns the entries with which a new or restored group begins.
        next_release: see ``Activation.next_release``.
        on_set_back: called when the clock was set back by more than a step.
    """

    request = CLOCK_REQUEST

    def __init__(
        self,
        parts: NodeParts,
        time: GroupTime,
        timers: TimerRunner,
        *,
        applied: Callable[[], AppliedState],
        tasks: TaskSupervisor,
        files: ThreadPool,
        reported: Problems,
        can_log: Callable[[], bool],
        on_founding: Callable[[], None],
        founding_entries: Callable[[], list[bytes]],
        next_release: Callable[[], Release],
        on_set_back: Callable[[], None],
    ) -> None:
        self._engine = parts.engine
        self._clock = parts.clock
        self._proposals = parts.proposals
        self._applier = parts.applier
        self._leader_retry = parts.leader_retry
        self._time = time
        self._timers = timers
        self._applied = applied
        self._tasks = tasks
        self._files = files
        self._reported = reported
        self._can_log = can_log
        self._on_founding = on_founding
        self._founding_entries = founding_entries
        self._next_release = next_release
        self._on_set_back = on_set_back
        self.leading = asyncio.Event()
        """Set while this member leads and has decided the time."""
        self.is_starting = False
        """True from ``open`` until the member has the time of its group."""
        self._started = asyncio.Event()
        self.deviation_ms = 0
        """How far this member's wall clock is ahead of ``context.now()``."""
        self._ahead_ms = 0
        """How far ``context.now()`` is ahead of the wall clocks of a majority."""
        self._deviating_rounds = 0
        self._leadership: tuple[int, NodeId | None] | None = None
        self._agreed_term = 0
        self._agreed_s = -math.inf
        self._is_running = False
        """Whether the clock has run without a gap since it had the time of ``_agreed_term``."""
        self._boot = ""
        self._saved = SavedClock()
        self._readings = Readings()
        self._behind_since_ms: int | None = None
        self._wake = asyncio.Event()
        self._has_tasks = False
        """True from ``start`` to ``close``."""

    def open(self) -> None:
        """Continue the clock of the member's last run, and let commands wait for the leader's."""
        self._proposals.hold(self._command_waits)
        self.is_starting = True
        if self._clock.is_shared:
            return
        self._clock.gap_ms = 0
        if (directory := self._engine.data_directory) is not None:
            self._boot, self._saved = boot_id(), FILE.read(directory, parse_clock) or SavedClock()
        saved, steady_ms = self._saved, self._clock.steady_ms()
        self._agreed_term = saved.term
        if saved.boot and saved.boot == self._boot and saved.steady_ms <= steady_ms:
            self._is_running = True
            self._clock.set(saved.clock_ms + steady_ms - saved.steady_ms)

    def start(self) -> None:
        self._has_tasks = True
        self._tasks.run_once("watch the leadership", self._watch_leadership)
        self._tasks.run_once("timers", partial(self._timers.run, self.leading))

    def close(self) -> None:
        if self._has_tasks and self._is_running:
            self._save()
        self._has_tasks = False
        self._started.set()
        self.leading.clear()

    async def wait_started(self, timeout_s: float) -> None:
        """Wait for the end of ``is_starting``, or for ``close``; raise ``ReadFailed`` if late."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._started.wait()
        except TimeoutError:
            reason = f"this member did not learn the time from its leader in {timeout_s:g} s"
            raise ReadFailed(reason) from None

    async def _watch_leadership(self) -> None:
        async for status in self._engine.watch_status():
            self._observe(status)

    def _command_waits(self) -> None:
        self._observe(self._engine.status())
        self._wake.set()

    def _observe(self, status: EngineStatus) -> None:
        if not self._has_tasks or self._leadership == (status.term, status.leader):
            return
        self._leadership = status.term, status.leader
        self.leading.clear()
        self._proposals.hold(self._command_waits)
        self._tasks.cancel(_TERM_TASK)
        if status.leader is not None:
            work = self._lead if status.leader == status.node_id else self._follow
            self._tasks.run_once(_TERM_TASK, partial(work, status))

    async def _sleep(self, duration_s: float) -> None:
        self._wake.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(duration_s):
                await self._wake.wait()

    def _reading(self) -> Reading:
        clock_ms = self._clock.now_ms() if self._is_running else self._saved.clock_ms
        return Reading(self._agreed_term, clock_ms, self._is_running, self._clock.wall_ms())

    def _set_clock(self, clock_ms: int) -> None:
        if not self._clock.is_shared:
            is_set_back = clock_ms < self._clock.now_ms() - STEP_MS
            self._clock.set(max(clock_ms, self._applier.applied.clock_ms))
            if is_set_back:
                self._on_set_back()

    def _agree(self, term: int, valid_s: float) -> None:
        """Note that the clock has the time of ``term``, and send the commands that wait."""
        self._agreed_term, self._is_running, self.is_starting = term, True, False
        self._started.set()
        self._agreed_s = asyncio.get_running_loop().time()
        self._proposals.release(self._agreed_s + valid_s)
        saved, elapsed_ms = self._saved, self._clock.steady_ms() - self._saved.steady_ms
        drift_ms = abs(self._clock.now_ms() - saved.clock_ms - elapsed_ms)
        if saved.term != term or drift_ms > TOLERANCE_MS or elapsed_ms > SAVE_INTERVAL_MS:
            self._save()

    def _save(self) -> None:
        clock, directory = self._clock, self._engine.data_directory
        self._saved = SavedClock(self._agreed_term, clock.now_ms(), clock.steady_ms(), self._boot)
        if directory is not None and not clock.is_shared:
            # Nobody awaits the write: the engine reports a disk that fails.
            self._files.submit(FILE.write, directory, {"format": 1, **self._saved._asdict()})

    def _date_ms(self) -> int:
        return self._clock.now_ms() + self._time.offset_ms

    def _report(self, uncertain_ms: float = 0) -> None:
        """Report a lasting deviation; this member knows the time only within ``uncertain_ms``."""
        self.deviation_ms = deviation_ms = self._clock.wall_ms() - self._date_ms()
        problem = None
        if self._ahead_ms > DEVIATION_MS:
            text = (
                f"the time of the group is {self._ahead_ms / 1000:.0f} s ahead of the wall clocks "
                "of a majority"
            )
            remedy = ""
            if self._can_log():
                correction = "Otherwise call correct_time() or run `raftyard correct-time`"
                remedy = f"{Code.GROUP_TIME_AHEAD.remedy} {correction}"
            problem = advised(Code.GROUP_TIME_AHEAD, text, remedy=remedy)
        elif abs(deviation_ms) > DEVIATION_MS + uncertain_ms:
            problem = advised(
                Code.CLOCK_DIFFERS,
                f"the wall clock of this member is {abs(deviation_ms) / 1000:.0f} s "
                f"{'ahead of' if deviation_ms > 0 else 'behind'} the time of the group",
            )
        self._deviating_rounds = self._deviating_rounds + 1 if problem else 0
        is_lasting = self._deviating_rounds >= DEVIATION_ROUNDS
        self._reported.report("clock", problem if is_lasting else None)

    # -- as a follower -------------------------------------------------------------------------

    async def _follow(self, status: EngineStatus) -> None:
        failures, limit_ms, term = 0, ROUND_TRIP_MS, status.term
        # The first request is lost if the connection to the leader is not open yet, so the timeout
        # begins short.
        timeout_s, timeout_max_s = FIRST_TIMEOUT_S, self._engine.scaled_timeout_s(TIMEOUT_S)
        while True:
            sent_ms = self._clock.steady_ms()
            sent_s = asyncio.get_running_loop().time()  # the clock of a test stands still
            try:
                answer = await self._ask(timeout_s, reading=self._reading())
            except Unsupported:
                break
            except ProposalDropped, ReadFailed:
                waited_s = asyncio.get_running_loop().time() - sent_s
                answer, timeout_s = {}, min(max(timeout_s, 2 * waited_s), timeout_max_s)
            if answer.get("term") != term:
                failures += 1
                await asyncio.sleep(min(RETRY_S * failures, ANSWER_WAIT_S))
                continue
            round_trip_ms = max(0, self._clock.steady_ms() - sent_ms - answer["waited_ms"])
            timeout_s = min(FIRST_TIMEOUT_S + 4 * round_trip_ms / 1000, timeout_max_s)
            if not self._take(answer["clock_ms"], round_trip_ms, term, limit_ms):
                limit_ms = max(2 * limit_ms, round_trip_ms // 2)
                continue
            failures, limit_ms, self._ahead_ms = 0, ROUND_TRIP_MS, answer["ahead_ms"]
            if answer.get("is_new"):
                self._on_founding()
            self._agree(term, self._engine.scaled_timeout_s(VALID_S))
            if self._applier.applied.index >= answer["index"]:  # so it has the same offset
                self._report(round_trip_ms)
            await self._sleep(INTERVAL_S)
        self._clock.gap_ms = None  # like the leader, this member follows its own wall clock
        self._agree(term, math.inf)

    def _take(self, leader_ms: int, round_trip_ms: int, term: int, limit_ms: int) -> bool:
        """Set the clock by the leader's answer; return False if that has taken too long."""
        if self._clock.is_shared:
            return True
        self._clock.gap_ms = 0
        own_ms, latest_ms = self._clock.now_ms(), leader_ms + round_trip_ms + 1
        was_agreed = self._is_running and self._agreed_term == term
        if was_agreed and leader_ms <= own_ms <= latest_ms:
            return True
        if round_trip_ms > limit_ms:
            return False
        is_near = self._is_running and own_ms <= latest_ms + TOLERANCE_MS
        self._set_clock(min(max(own_ms, leader_ms), latest_ms) if is_near else leader_ms)
        return True

    async def _ask(self, timeout_s: float, **request: Any) -> Any:
        content = {"member": self._engine.node_id, **request}
        return await CLOCK_REQUEST.ask(self._engine, content, timeout_s)

    async def correct(self, timeout_s: float) -> int:
        """Let the leader set the dates back to the wall clocks; return the step in milliseconds."""
        if not self._can_log():
            raise Unsupported("a plain StateMachine has only Entry.clock_ms, which never goes back")
        ask, ends_s = self._ask_to_correct, asyncio.get_running_loop().time() + timeout_s
        try:
            return await ask(timeout_s)
        except (NotLeader, ReadFailed) as error:
            return await self._leader_retry.run(ask, error, ends_s, ends_s)

    async def _ask_to_correct(self, timeout_s: float) -> int:
        answer = await self._ask(timeout_s, correct=True)
        if "error" in answer:
            raise ReadFailed(f"the time was not corrected: {answer['error']}")
        return int(answer["step_ms"])

    # -- as the leader -------------------------------------------------------------------------

    async def answer(self, request: dict[str, Any]) -> dict[str, Any]:
        """Take a member's reading and return the time, or correct the dates."""
        arrived_ms = self._clock.steady_ms()
        if "reading" in request:
            self._receive(request["member"], Reading(*request["reading"][:4]))
        if not self.leading.is_set():
            self._wake.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_WAIT_S):
                    await self.leading.wait()
        if not self.leading.is_set():
            return {"error": "the leader has not decided the time yet"}
        if request.get("correct"):
            return await self._correct()
        return {
            "term": self._agreed_term,
            "clock_ms": self._clock.now_ms(),
            "waited_ms": self._clock.steady_ms() - arrived_ms,
            "ahead_ms": self._ahead_ms,
            "index": self._applier.applied.index,
            "is_new": not self._applier.delivered_index,
        }

    def _receive(self, member: NodeId, reading: Reading) -> None:
        if self.leading.is_set() and reading.is_running and reading.term == self._agreed_term:
            reading = reading.later(self._clock.now_ms() - reading.clock_ms)  # its time on the way
        self._readings.add(member, reading, self._clock.steady_ms())

    def _voters(self) -> set[NodeId]:
        return {each.id for each in self._engine.status().members if not each.learner}

    def _current(self, since_ms: int | None = None) -> list[Reading]:
        """Return the recent readings of the voters."""
        steady_ms = self._clock.steady_ms()
        self._readings.add(self._engine.node_id, self._reading(), steady_ms)
        recent_ms = steady_ms - round(self._engine.scaled_timeout_s(READING_VALID_S) * 1000)
        since_ms = recent_ms if since_ms is None else max(since_ms, recent_ms)
        return self._readings.current(self._voters(), since_ms, steady_ms)

    def _exact_walls(self) -> tuple[int, int] | None:
        """Return ``majority_range`` of the readings whose time on the way is known.

        Any other reading may have waited on a busy host, and then looks like a slow wall clock.
        """
        readings = [reading for reading in self._current() if reading.term == self._agreed_term]
        return majority_range(readings, len(self._voters()))

    async def _lead(self, status: EngineStatus) -> None:
        self._behind_since_ms, self._ahead_ms = None, 0
        while not self.leading.is_set():
            try:
                await self._decide_time(status.term)
                self.leading.set()
            except ProposalDropped, ReadFailed:
                await asyncio.sleep(RETRY_S)
        self._agree(status.term, math.inf)
        while not self._clock.is_shared:
            with contextlib.suppress(ConsensusError):  # the next round tries again
                await self._follow_wall_clocks()
            self._agree(status.term, math.inf)
            self._report(0 if self._exact_walls() else math.inf)
            await asyncio.sleep(INTERVAL_S)

    async def _decide_time(self, term: int) -> None:
        """Continue the clock that stamped the last command, or else take the wall clocks."""
        applier, clock = self._applier, self._clock
        valid_s = self._engine.scaled_timeout_s(VALID_S)
        is_recent = asyncio.get_running_loop().time() < self._agreed_s + valid_s
        index = await self._engine.read_index(self._engine.scaled_timeout_s(TIMEOUT_S))
        if applier.delivered_index < index:
            await applier.wait_paused(index)
        last_term = max([applier.applied.term, *(run.term for run in applier.unapplied()[-1:])])
        is_new = last_term < self._engine.forced_term
        if is_new or not index:
            self._on_founding()
        if clock.is_shared or (is_recent and self._agreed_term >= last_term):
            now_ms: int | None = clock.now_ms()
        else:
            await self._wait_for_readings(last_term, term)
            now_ms = running_clock_ms(self._current(), last_term, term)
        if now_ms is not None:
            self._set_clock(now_ms)
        if now_ms is None or is_new:
            await applier.wait_applied(index)
            passed_ms = passed_clock_ms(self._current(), last_term, term)
            from_ms = max(applier.applied.clock_ms, passed_ms) if now_ms is None else clock.now_ms()
            await self._resume(from_ms, is_new=is_new, jumps=now_ms is None)
        if not applier.delivered_index and not index:
            entries = self._founding_entries()
            await self._proposals.propose_at(entries, clock.now_ms())
        if not clock.is_shared:
            clock.gap_ms = 0

    async def _wait_for_readings(self, last_term: int, term: int) -> None:
        """Wait for a majority, and for all voters if that would decide between wall clocks."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._engine.scaled_timeout_s(READINGS_WAIT_S)):
                while True:
                    readings, voters = self._current(), self._voters()
                    if len(readings) >= len(voters):
                        return
                    if walls := majority_range(readings, len(voters)):
                        is_known = running_clock_ms(readings, last_term, term) is not None
                        if is_known or abs(walls[1] - walls[0]) <= STEP_MS:
                            return
                    await self._sleep(ANSWER_WAIT_S)

    async def _resume(self, from_ms: int, *, is_new: bool = False, jumps: bool = True) -> None:
        """Let the clock jump to the wall clocks, with an entry if the state depends on that.

        Args:
            from_ms: the time that the clock has certainly reached; 0 if it is unknown.
            is_new: whether the group needs a new identity.
        """
        began_ms = self._clock.steady_ms()
        time = self._time
        readings = self._current()
        walls = majority_range(readings, len(self._voters()))
        own_ms = self._clock.wall_ms()
        wall_ms = walls[0] if walls else min((each.wall_ms for each in readings), default=own_ms)
        if not jumps:
            clock_ms, offset_ms = from_ms, time.offset_ms
        else:
            clock_ms = max(from_ms, wall_ms - min(time.offset_ms, 0))
            offset_ms = max(from_ms + time.offset_ms - clock_ms, min(time.offset_ms, 0))
        if self._can_log() and (is_new or self._applied().depends_on_clock()):
            group_id = secrets.token_hex(8) if is_new else time.group_id
            jump = {"from_ms": from_ms or clock_ms, "offset_ms": offset_ms, "group_id": group_id}
            if is_new and NUMBERS_JUMP_AT_RESTORE.applies_in(self._next_release()):
                jump |= {"wall_ms": wall_ms, "saved_index": self._applied().restored_index}
            command = encode_command("resume", **jump)
            entries = self._founding_entries() if is_new else []
            await self._proposals.propose_at([*entries, command], clock_ms)
        self._set_clock(clock_ms + self._clock.steady_ms() - began_ms)

    async def _follow_wall_clocks(self) -> None:
        """Step the dates forward, or change the clock's rate, towards a majority of wall clocks."""
        clock, voters = self._clock, len(self._voters())
        walls, date_ms = majority_range(self._current(), voters), self._date_ms()
        if walls is None:
            clock.gap_ms, self._ahead_ms = 0, 0
            return
        behind_ms = walls[0] - date_ms
        exact = self._exact_walls()
        self._ahead_ms = max(0, date_ms - exact[1]) if exact else 0
        is_unset = clock.now_ms() < UNSET_BEFORE_MS <= walls[0]
        if behind_ms <= STEP_MS or not (is_unset or self._can_log()):
            gap_ms = behind_ms if behind_ms > 0 else -self._ahead_ms
            clock.gap_ms = gap_ms if abs(gap_ms) > TOLERANCE_MS else 0
            self._behind_since_ms = None
            return
        # The readings are of different moments, so each must be confirmed by a later one.
        clock.gap_ms = 0
        if self._behind_since_ms is None:
            self._behind_since_ms = clock.steady_ms()
        confirmed = majority_range(self._current(self._behind_since_ms), voters)
        if confirmed is None or confirmed[0] - date_ms <= STEP_MS:
            return
        self._behind_since_ms = None
        if is_unset:
            self._proposals.hold(self._command_waits)
            await self._resume(clock.now_ms())
        else:
            await self._set_offset(confirmed[0], back=False)

    async def _set_offset(self, date_ms: int, *, back: bool) -> int:
        step_ms, offset_ms = date_ms - self._date_ms(), date_ms - self._clock.now_ms()
        command = encode_command("set_offset", offset_ms=offset_ms, back=back)
        loop, timeout_s = asyncio.get_running_loop(), self._engine.scaled_timeout_s(TIMEOUT_S)
        (outcome,) = await self._proposals.propose_all([command], timeout_s, loop)
        if isinstance(outcome, ConsensusError):
            raise outcome
        log.warning("the time of the group was set to the wall clocks", step_s=step_ms / 1000)
        return step_ms

    async def _correct(self) -> dict[str, Any]:
        if not self._can_log():
            return {"error": "the leader has a plain StateMachine"}
        if (walls := majority_range(self._current(), len(self._voters()))) is None:
            return {"error": "the leader has not heard from a majority yet"}
        if self._clock.is_shared or self._date_ms() - walls[1] <= TOLERANCE_MS:
            return {"step_ms": 0}
        try:
            step_ms = await self._set_offset(walls[1], back=True)
        except ConsensusError as error:
            return {"error": f"{error}. Try again"}
        self._ahead_ms = self._clock.gap_ms = 0
        self._report()
        return {"step_ms": step_ms}
