"""The clock's invariants on one member. The test plays its engine, its clocks and its peers."""

import asyncio
import math
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consensus.errors import ReadFailed
from consensus.node.layer import NO_HANDLER
from consensus.problems import Code
from consensus.runtime.clock import SteadyClock
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.services.checks.problems import Problems
from consensus.services.service import CLOCK_REQUEST
from consensus.services.time.readings import Reading
from consensus.services.time.schedule import encode_command
from consensus.services.time.timekeeper import Timekeeper
from consensus.statemachine import GroupTime
from consensus.types import Position
from tests.waiting import wait_until

NOW_MS = 1_800_000_000_000
HOUR_MS = 3_600_000
LAST_COMMAND_MS = NOW_MS - 2 * HOUR_MS


class Member:
    """Member a of three, whose last command is of term 1. Only answers let time pass."""

    node_id, data_directory, forced_term = "a", None, 0

    def __init__(self):
        self.elapsed_ms, self.is_held, self.logged, self.errors = 0, False, [], []
        self.statuses, self.answers = asyncio.Queue(), asyncio.Queue()
        self.clock, self.read_index = SteadyClock(self), AsyncMock(return_value=1)
        applied = Position(1, 1, LAST_COMMAND_MS)
        applier = AsyncMock(applied=applied, delivered_index=1, unapplied=list)
        self.tasks = TaskSupervisor(self.errors.append)
        self.time = GroupTime()
        self.reported = Problems()
        self.machine = Mock()
        self.keeper = Timekeeper(
            Mock(engine=self, clock=self.clock, proposals=self, applier=applier),
            self.time,
            AsyncMock(),
            applied=lambda: self.machine,
            tasks=self.tasks,
            files=Mock(),
            reported=self.reported,
            can_log=lambda: True,
            on_founding=lambda: None,
            founding_entries=list,
            next_release=lambda: self.time.release,
            on_set_back=Mock(),
        )

    def elect(self, leader, term):
        members = [SimpleNamespace(id=name, learner=False) for name in "abc"]
        self._status = SimpleNamespace(node_id="a", leader=leader, term=term, members=members)
        self.statuses.put_nowait(self._status)

    async def answer(self, clock_ms, term=2, round_trip_ms=0):
        """Answer the member's next request, and return when the member has taken the answer."""
        content = {"term": term, "clock_ms": clock_ms, "waited_ms": 0, "ahead_ms": 0, "index": 1}
        self.answers.put_nowait((round_trip_ms, content))
        await wait_until(self.answers.empty)

    async def tell(self, **readings):
        requests = [{"member": name, "reading": each} for name, each in readings.items()]
        await asyncio.gather(*map(self.keeper.answer, requests))

    # -- Clock
    def now_ms(self):
        return NOW_MS + self.elapsed_ms

    def steady_s(self):
        return self.elapsed_ms / 1000

    # -- Engine
    def status(self):
        return self._status

    def scaled_timeout_s(self, timeout_s):
        return 100 * timeout_s

    async def watch_status(self):
        while True:
            yield await self.statuses.get()

    async def ask_leader(self, request, timeout_s):
        round_trip_ms, content = await self.answers.get()
        self.elapsed_ms += round_trip_ms
        return CLOCK_REQUEST.encode(content)

    # -- ProposalQueue
    def hold(self, on_held):
        self.is_held = True

    def release(self, valid_until_s):
        self.is_held, self.valid_until_s = False, valid_until_s

    async def propose_at(self, command, clock_ms):
        self.logged.append((command, clock_ms, self.is_held))

    async def propose_all(self, commands, timeout_s, loop):
        self.logged += commands
        return [None]


@pytest.fixture
async def member(monkeypatch):
    monkeypatch.setattr("consensus.services.time.timekeeper.INTERVAL_S", 0.001)
    member = Member()
    member.keeper.open()
    member.keeper.start()
    yield member
    member.keeper.close()
    await member.tasks.stop()
    assert member.errors == []


async def test_proposals_are_held_until_the_leader_of_the_current_term_has_answered(member):
    member.elect("b", 2)
    await member.answer(NOW_MS, term=1)
    assert member.is_held and member.keeper.is_starting
    await member.answer(NOW_MS - HOUR_MS)
    assert not member.is_held and member.valid_until_s < math.inf
    assert member.clock.now_ms() == NOW_MS - HOUR_MS
    member.elect("c", 3)
    await wait_until(lambda: member.is_held)


async def test_only_a_lasting_deviation_is_a_warning(member):
    member.elect("b", 2)
    for _ in range(3):
        assert not member.reported.texts()
        await member.answer(NOW_MS - HOUR_MS)
    assert [problem.code for problem in member.reported.texts()] == [Code.CLOCK_DIFFERS]


async def test_answers_that_wait_for_cpu_time_cause_no_warning(member):
    member.elect("b", 2)
    for _ in range(8):
        await member.answer(member.now_ms(), round_trip_ms=5000)
        assert not member.reported.texts()
    assert not member.is_held


async def test_readings_that_wait_for_cpu_time_cause_no_warning(member):
    member.elect("a", 2)
    late = Reading(1, NOW_MS, True, NOW_MS)
    await member.tell(b=late, c=late)
    await wait_until(member.keeper.leading.is_set)
    member.elapsed_ms += 5000
    await member.tell(b=late, c=late)
    await member.keeper._follow_wall_clocks()
    assert (await member.keeper.answer({}))["ahead_ms"] == 0


async def test_a_slow_answer_sets_no_clock_but_a_slow_link_does(member):
    member.elect("b", 2)
    for _ in range(2):
        await member.answer(NOW_MS + HOUR_MS, round_trip_ms=1000)
        assert member.is_held and member.clock.now_ms() == member.now_ms()
    await member.answer(NOW_MS + HOUR_MS, round_trip_ms=1000)
    assert not member.is_held and member.clock.now_ms() == NOW_MS + HOUR_MS


async def test_a_clock_within_the_round_trip_stays_as_it_is(member):
    member.elect("b", 2)
    await member.answer(NOW_MS)
    await member.answer(NOW_MS + 20, round_trip_ms=50)
    assert member.clock.now_ms() == NOW_MS + 50


async def test_no_clock_is_set_before_the_last_command(member):
    member.elect("b", 2)
    await member.answer(LAST_COMMAND_MS - HOUR_MS)
    assert member.clock.now_ms() == LAST_COMMAND_MS


async def test_a_member_follows_its_wall_clock_if_the_leader_keeps_no_time(member):
    member.ask_leader = AsyncMock(side_effect=ReadFailed(NO_HANDLER))
    member.elect("b", 2)
    await wait_until(lambda: not member.is_held)
    assert (member.clock.gap_ms, member.valid_until_s) == (None, math.inf)


async def test_a_new_leader_continues_a_running_clock_and_logs_the_step_of_dates(member):
    member.elect("a", 2)
    await member.tell(b=Reading(1, NOW_MS - HOUR_MS, True, NOW_MS))
    await wait_until(lambda: bool(member.logged))
    assert member.logged[0] == encode_command("set_offset", offset_ms=HOUR_MS, back=False)
    assert (member.clock.now_ms(), member.time.offset_ms) == (NOW_MS - HOUR_MS, 0)


@pytest.mark.parametrize("has_durations", [False, True])
async def test_a_jump_goes_to_the_median_and_is_logged_before_any_command(member, has_durations):
    member.machine.depends_on_clock.return_value = has_durations
    member.elect("a", 2)
    saved_ms, median_ms = NOW_MS - HOUR_MS, NOW_MS + HOUR_MS
    await member.tell(
        b=Reading(1, saved_ms, False, median_ms), c=Reading(0, 0, False, NOW_MS + 9 * HOUR_MS)
    )
    await wait_until(member.keeper.leading.is_set)
    resume = encode_command("resume", from_ms=saved_ms, offset_ms=0, group_id="")
    assert member.logged == ([([resume], median_ms, True)] if has_durations else [])
    assert member.clock.now_ms() == median_ms and not member.is_held
