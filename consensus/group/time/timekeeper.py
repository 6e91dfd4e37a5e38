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
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import secrets
from collections.abc import Callable, Coroutine
from typing import Any, Final

from consensus.engine import Engine
from consensus.errors import ConsensusError, ProposalDropped, ReadFailed, Stopped, Unsupported
from consensus.group.checks import reports
from consensus.group.member import NEWEST_FORMATS_RELEASE, GroupMember
from consensus.group.time.clock_file import SavedClock, boot_id, load_clock, save_clock
from consensus.group.time.readings import (
    Reading,
    Readings,
    majority_range,
    passed_clock_ms,
    running_clock_ms,
)
from consensus.group.time.schedule import encode_command
from consensus.node.applier import Applier
from consensus.node.proposals import ProposalQueue
from consensus.runtime.clock import UNSET_BEFORE_MS, SteadyClock
from consensus.runtime.logs import get_logger
from consensus.types import EngineStatus, NodeId

log = get_logger(__name__)

REQUEST: Final = reports.REQUEST + b'{"reports":{},"upgraded":true,"clock":'
"""Beginning of a request and of its answer. For a leader of release 0.2.0 it is an empty report."""
NO_HANDLER: Final = "the leader's node has no `answer` handler"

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
SAVE_INTERVAL_MS: Final = 600_000

Work = Callable[..., Coroutine[Any, Any, None]]


class Timekeeper:
    """The clock of one member, from ``start`` to ``close``.

    Without ``start`` the member follows its own wall clock, and its commands never wait.
    """

    def __init__(
        self,
        engine: Engine,
        clock: SteadyClock,
        proposals: ProposalQueue,
        applier: Applier,
        group: GroupMember,
    ) -> None:
        self._engine = engine
        self._clock = clock
        self._proposals = proposals
        self._applier = applier
        self._group = group
        self.leading = asyncio.Event()
        """Set while this member leads and has decided the time."""
        self.is_starting = False
        """True from ``open`` until the member has the time of its group."""
        self._started = asyncio.Event()
        self.deviation_ms = 0
        """How far this member's wall clock is ahead of ``context.now()``."""
        self._ahead_ms = 0
        """How far ``context.now()`` is ahead of the wall clocks of a majority."""
        self._leadership: tuple[int, NodeId | None] | None = None
        self._agreed_term = 0
        self._agreed_s = -math.inf
        self._is_running = False
        self._boot = ""
        self._saved = SavedClock()
        self._readings = Readings()
        self._behind_since_ms: int | None = None
        self._wake = asyncio.Event()
        self._fail: Callable[[Exception], None] | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._work: asyncio.Task[None] | None = None

    def open(self) -> None:
        """Continue the clock of the member's last run, and let commands wait for the leader's."""
        self._proposals.hold(self._command_waits)
        self.is_starting = True
        if self._clock.is_shared:
            return
        self._clock.gap_ms = 0
        if (directory := self._engine.data_directory) is not None:
            self._boot, self._saved = boot_id(), load_clock(directory)
        saved, steady_ms = self._saved, self._clock.steady_ms()
        self._agreed_term = saved.term
        if saved.boot and saved.boot == self._boot and saved.steady_ms <= steady_ms:
            self._is_running = True
            self._clock.set(saved.clock_ms + steady_ms - saved.steady_ms)

    def start(self, fail: Callable[[Exception], None], run_timers: Work) -> None:
        """Follow the leader, after the engine has started. ``run_timers`` receives ``leading``."""
        self._fail = fail
        self._spawn(self._watch_leadership)
        self._spawn(run_timers, self.leading)

    def close(self) -> None:
        """End the work."""
        if self._fail is not None and self._is_running:
            self._save()
        self._fail = None
        self._started.set()
        self.leading.clear()
        for task in self._tasks:
            task.cancel()

    async def wait_started(self, timeout_s: float) -> None:
        """Wait for the end of ``is_starting``, or for ``close``; raise ``ReadFailed`` if late."""
        try:
            async with asyncio.timeout(timeout_s):
                await self._started.wait()
        except TimeoutError:
            reason = f"this member did not learn the time from its leader in {timeout_s:g} s"
            raise ReadFailed(reason) from None

    async def wait_closed(self) -> None:
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _spawn(self, work: Work, *args: Any) -> asyncio.Task[None]:
        self._tasks.add(task := asyncio.create_task(self._run(work, *args)))
        task.add_done_callback(self._tasks.discard)
        return task

    async def _run(self, work: Work, *args: Any) -> None:
        try:
            await work(*args)
        except Stopped:
            pass
        except Exception as error:
            if self._fail is not None:
                self._fail(error)

    async def _watch_leadership(self) -> None:
        async for status in self._engine.watch_status():
            self._observe(status)

    def _command_waits(self) -> None:
        self._observe(self._engine.status())
        self._wake.set()

    def _observe(self, status: EngineStatus) -> None:
        if self._fail is None or self._leadership == (status.term, status.leader):
            return
        self._leadership = status.term, status.leader
        self.leading.clear()
        self._proposals.hold(self._command_waits)
        if self._work is not None:
            self._work.cancel()
        if status.leader is not None:
            work = self._lead if status.leader == status.node_id else self._follow
            self._work = self._spawn(work, status)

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
                self._group.monitor.hasher.schedule()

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
            self._group.files.submit(save_clock, directory, self._saved)

    def _date_ms(self) -> int:
        return self._clock.now_ms() + self._group.machine.time.offset_ms

    def _report(self) -> None:
        self.deviation_ms = deviation_ms = self._clock.wall_ms() - self._date_ms()
        problem = ""
        if self._ahead_ms > DEVIATION_MS:
            problem = (
                f"the time of the group is {self._ahead_ms / 1000:.0f} s ahead of the wall clocks "
                "of a majority. If those clocks are wrong, set them."
            )
            if self._group.deduplicates:
                problem += " Otherwise call correct_time() or run `raftyard correct-time`"
        elif abs(deviation_ms) > DEVIATION_MS:
            problem = (
                f"the wall clock of this member is {abs(deviation_ms) / 1000:.0f} s "
                f"{'ahead of' if deviation_ms > 0 else 'behind'} the time of the group. Check the "
                "time synchronization of its host"
            )
        self._group.monitor.problems.report("clock", problem and f"warning: {problem}")

    # -- as a follower -------------------------------------------------------------------------

    async def _follow(self, status: EngineStatus) -> None:
        failures, limit_ms, term = 0, ROUND_TRIP_MS, status.term
        # The first request is lost if the connection to the leader is not open yet, so the timeout
        # begins short.
        timeout_s, timeout_max_s = FIRST_TIMEOUT_S, self._engine.scaled_timeout_s(TIMEOUT_S)
        while status.leader not in self._group.old_peers():
            sent_ms = self._clock.steady_ms()
            try:
                answer = await self._ask(timeout_s, reading=self._reading())
            except Unsupported:
                break
            except (ProposalDropped, ReadFailed):
                waited_s = (self._clock.steady_ms() - sent_ms) / 1000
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
            self._agree(term, self._engine.scaled_timeout_s(VALID_S))
            if self._applier.applied.index >= answer["index"]:  # so it has the same offset
                self._report()
            await self._sleep(INTERVAL_S)
        self._clock.gap_ms = None  # as the members of the leader's release do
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

    async def _ask(self, timeout_s: float, **request: Any) -> dict[str, Any]:
        """Return the leader's answer; raise ``Unsupported`` if its release has none."""
        try:
            message = _encode({"member": self._engine.node_id, **request})
            answer = await self._engine.ask_leader(message, timeout_s)
        except ReadFailed as error:
            if NO_HANDLER not in str(error):
                raise
            answer = b""
        if not answer.startswith(REQUEST):
            raise Unsupported("the leader does not keep the time of the group: upgrade it")
        return _decode(answer)

    async def correct(self, timeout_s: float) -> int:
        """Do the work of ``Node.correct_time``; return the step in milliseconds."""
        answer = await self._ask(timeout_s, correct=True)
        if "error" in answer:
            raise ReadFailed(f"the time was not corrected: {answer['error']}")
        return int(answer["step_ms"])

    # -- as the leader -------------------------------------------------------------------------

    async def answer(self, message: bytes) -> bytes:
        """Answer a request that begins with ``REQUEST``."""
        request, arrived_ms = _decode(message), self._clock.steady_ms()
        if "reading" in request:
            self._receive(request["member"], Reading(*request["reading"][:4]))
        if not self.leading.is_set():
            self._wake.set()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(ANSWER_WAIT_S):
                    await self.leading.wait()
        if not self.leading.is_set():
            return _encode({"error": "the leader has not decided the time yet"})
        if request.get("correct"):
            return _encode(await self._correct())
        return _encode(
            {
                "term": self._agreed_term,
                "clock_ms": self._clock.now_ms(),
                "waited_ms": self._clock.steady_ms() - arrived_ms,
                "ahead_ms": self._ahead_ms,
                "index": self._applier.applied.index,
            }
        )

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

    async def _lead(self, status: EngineStatus) -> None:
        self._behind_since_ms, self._ahead_ms = None, 0
        while not self.leading.is_set():
            try:
                await self._decide_time(status.term)
                self.leading.set()
            except (ProposalDropped, ReadFailed):
                await asyncio.sleep(RETRY_S)
        self._agree(status.term, math.inf)
        while not self._clock.is_shared:
            with contextlib.suppress(ConsensusError):  # the next round tries again
                await self._follow_wall_clocks()
            self._agree(status.term, math.inf)
            self._report()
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
        if not clock.is_shared:
            clock.gap_ms = 0

    async def _wait_for_readings(self, last_term: int, term: int) -> None:
        """Wait for a majority, and for all voters if that would decide between wall clocks."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._engine.scaled_timeout_s(READINGS_WAIT_S)):
                while True:
                    readings, voters = self._current(), self._voters()
                    if len(readings) >= len(voters - self._group.old_peers()):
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
        group, began_ms = self._group, self._clock.steady_ms()
        time, readings = group.machine.time, self._current()
        walls = majority_range(readings, len(self._voters()))
        own_ms = self._clock.wall_ms()
        wall_ms = walls[0] if walls else min((each.wall_ms for each in readings), default=own_ms)
        if not jumps:
            clock_ms, offset_ms = from_ms, time.offset_ms
        else:
            clock_ms = max(from_ms, wall_ms - min(time.offset_ms, 0))
            offset_ms = max(from_ms + time.offset_ms - clock_ms, min(time.offset_ms, 0))
        if is_new:  # all its members have just started, so some may not have connected yet
            is_logged = group.deduplicates and not group.old_peers()
        else:
            is_logged = group.machine.depends_on_clock() and self._can_log()
        if is_logged:
            group_id = secrets.token_hex(8) if is_new else time.group_id
            command = encode_command(
                "resume", from_ms=from_ms or clock_ms, offset_ms=offset_ms, group_id=group_id
            )
            await self._proposals.propose_at(command, clock_ms)
        self._set_clock(clock_ms + self._clock.steady_ms() - began_ms)

    def _can_log(self) -> bool:
        group = self._group
        is_used = bool(group.machine.schedule) and not group.old_peers()
        return group.deduplicates and (is_used or group.members_are_current())

    async def _follow_wall_clocks(self) -> None:
        """Step the dates forward, or change the clock's rate, towards a majority of wall clocks."""
        clock, voters = self._clock, len(self._voters())
        walls, date_ms = majority_range(self._current(), voters), self._date_ms()
        if walls is None:
            clock.gap_ms, self._ahead_ms = None if self._group.old_peers() else 0, 0
            return
        behind_ms, self._ahead_ms = walls[0] - date_ms, max(0, date_ms - walls[1])
        is_unset = clock.now_ms() < UNSET_BEFORE_MS <= walls[0]
        if behind_ms <= STEP_MS or not (is_unset or self._can_log()):
            gap_ms = behind_ms if behind_ms > 0 else -self._ahead_ms
            clock.gap_ms, self._behind_since_ms = gap_ms * (abs(gap_ms) > TOLERANCE_MS), None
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
            return {"error": f"not all members run {NEWEST_FORMATS_RELEASE} or a later release"}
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


def _encode(content: dict[str, Any]) -> bytes:
    return REQUEST + json.dumps(content).encode() + b"}"


def _decode(message: bytes) -> dict[str, Any]:
    content: dict[str, Any] = json.loads(message[len(REQUEST) : -1])
    return content
