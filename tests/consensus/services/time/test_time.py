"""Durations and dates of real members whose wall clocks are wrong."""

import json
import time

import pytest

from consensus import Replica, command, context
from consensus.runtime.system.host import boot_id
from consensus.services.time import clock_file
from consensus.services.time.readings import (
    Reading,
    majority_range,
    passed_clock_ms,
    running_clock_ms,
)
from tests.consensus.services.failures.conftest import members as members
from tests.consensus.services.failures.machines import WEAK, Shelf, Strict
from tests.consensus.services.time.calendars import DAY_S, HOUR_MS
from tests.consensus.services.time.calendars import start as start
from tests.waiting import wait_until_sync


def on_node(replica: Replica, work):
    return replica._run(work)


@pytest.mark.slow
@pytest.mark.parametrize("days", [365, -365])
def test_one_wrong_clock_moves_nothing_also_if_its_member_starts_with_it_and_leads(start, days):
    group = start()
    assert group.acquire("a")
    group.stop("c")
    (group.directory / "c" / clock_file.FILE.name).write_text("damaged")
    group.shift("c", days * DAY_S)
    group.start("c")
    assert not group.acquire("c")
    group.wait_problem("c", "ahead of the time" if days > 0 else "behind the time")
    wait_until_sync(lambda: _leads(group, "c"), 60)
    assert (group.days_ahead("c"), group.acquire("b")) == ((0, 0), False)
    assert group["a"].status().problems == ()


def _leads(group, name):
    leader = group[name].status().engine.leader
    if leader not in (None, name):
        try:
            on_node(group[leader], lambda node: node.transfer_leadership(name))
        except Exception:  # the next attempt follows
            return False
    return leader == name


@pytest.mark.slow
def test_dates_follow_a_majority_forward_and_go_back_only_on_request(start):
    group = start()
    assert group.acquire("a")
    group.proxies["a"].remind()
    group.shift("ab", 10 * DAY_S)
    wait_until_sync(lambda: group.proxies["c"].read()[0] == ["date"], 60)
    assert (group.days_ahead("c"), group.acquire("b")) == ((10, 0), False)
    group.shift("ab", 0)
    group.stop()
    group.start()
    group.wait_problem("b", "correct_time()")
    assert group.days_ahead() == (10, 0)
    assert round(on_node(group["b"], lambda node: node.correct_time(60)) / DAY_S) == -10
    assert (group.days_ahead(), group.acquire("b")) == ((0, 0), False)
    wait_until_sync(lambda: not any(each.status().problems for each in group.replicas.values()), 60)
    assert group.proxies["a"].read() == (["date"], "")


@pytest.mark.slow
@pytest.mark.parametrize("boots", [False, True])
def test_a_restart_of_all_members_with_a_later_date_ends_no_duration(start, boots):
    group = start()
    assert group.acquire("a")
    group.proxies["a"].remind()
    group.stop(crash=True)
    if boots:
        for name in "abc":
            if (path := group.directory / name / clock_file.FILE.name).exists():
                path.write_text(json.dumps({**json.loads(path.read_text()), "boot": "earlier"}))
    group.shift("abc", 3 * DAY_S)
    group.start()
    assert not group.acquire("b")
    wait_until_sync(lambda: group.proxies["c"].read()[0], 60)
    jumps = boots or not boot_id()
    assert group.days_ahead() == (3, 3 if jumps else 0)
    assert (group.proxies["c"].read()[0], group.acquire("c")) == (["date"], False)


@pytest.mark.slow
def test_a_forced_cluster_and_a_restored_one_have_new_identities(start, tmp_path):
    group = start(ahead_s=365 * DAY_S)
    group.proxies["a"].remind()
    group.stop()
    group.start("a", force_new_cluster=True)
    _, forced = group.proxies["a"].read()
    group["a"].backup(tmp_path / "backup")
    group.stop()
    restored = start(size=1, restore=tmp_path / "backup")
    assert restored.days_ahead() == (365, 365)
    on_node(restored["a"], lambda node: node.correct_time(60))
    assert restored.days_ahead() == (0, 365)
    assert len({"", forced, restored.proxies["a"].read()[1]}) == 3

    async def left_ms(node):
        return node.timers.next_timer_ms() - node.clock_ms()

    assert 0 < on_node(restored["a"], left_ms) <= HOUR_MS


@pytest.mark.slow
def test_tokens_after_a_restore_ignore_a_wrong_date_that_was_corrected(start, tmp_path):
    group = start(size=1, ahead_s=365 * DAY_S)
    group.proxies["a"].remind()
    group.shift("a", 0)
    group.stop()
    group.start()
    on_node(group["a"], lambda node: node.correct_time(60))
    group["a"].backup(tmp_path / "backup")
    group.stop()
    restored = start(size=1, restore=tmp_path / "backup")
    token = restored.callers["a"][1].acquire("lock", "a", HOUR_MS)["token"]
    # A larger one would exceed the tokens after a later restore of an older backup.
    assert token / 10**6 == pytest.approx(time.time(), abs=DAY_S)


def test_tokens_grow_across_two_restores_of_a_backup_from_the_future(start, tmp_path):
    group = start(size=1, ahead_s=365 * DAY_S)
    group.proxies["a"].remind()
    group["a"].backup(tmp_path / "backup")
    tokens = []
    for _ in range(2):
        group.stop()
        group = start(size=1, restore=tmp_path / "backup")
        tokens.append(group.callers["a"][1].acquire("lock", "a", HOUR_MS)["token"])
    assert tokens[0] < tokens[1] <= time.time() * 10**6


class Repeating:
    @command
    def begin(self, method, argument, every=0.05):
        context.schedule(getattr(self, method), argument, after=0, every=every, key="k")


class Halting(Repeating, Strict):
    pass


class Failing(Repeating, Shelf):
    pass


def pending(group):
    async def count(node):
        await node.read_index(60)
        return [len(each.pending) for each in node.group.machine.schedule.timers.values()]

    return [on_node(each, count) for each in group.replicas.values()]


@pytest.mark.slow
def test_a_periodic_timer_continues_when_a_run_is_skipped(start):
    group = start(Halting, size=1)
    group.proxies["a"].begin("add", "bad", every=3600)
    wait_until_sync(lambda: group["a"].status().halted, 60)
    group["a"].skip_entry(2)
    assert (group.states(), pending(group)) == ([[]], [[1]])


@pytest.mark.slow
def test_a_periodic_timer_ends_on_all_members_when_its_command_fails_by_a_vote(start):
    group = start(Failing)
    WEAK.update(a=1, b=1, c=1)
    group.proxies["a"].begin("add_many", 3)
    wait_until_sync(lambda: pending(group) == [[0]] * 3, 60)

    async def have_ended(node):
        failing = node.group.machine.schedule.failing_timers()
        return [not each.run.next_number for each in failing]

    assert [on_node(each, have_ended) for each in group.replicas.values()] == [[True]] * 3
    assert group.states() == [[0]] * 3
    group.stop(crash=True)
    group.start()
    assert (group.states(), pending(group)) == ([[0]] * 3, [[0]] * 3)


@pytest.mark.parametrize(
    ("walls", "voters", "expected"),
    [
        ([5], 1, (5, 5)),
        ([1, 9], 2, (1, 9)),
        ([1, 5, 9], 3, (5, 5)),
        ([1, 9], 3, (1, 9)),
        ([9], 3, None),
        ([1, 2, 8, 9], 4, (2, 8)),
    ],
)
def test_the_range_of_a_majority(walls, voters, expected):
    assert majority_range([Reading(0, 0, False, each) for each in walls], voters) == expected


def test_only_a_clock_that_has_followed_the_last_command_is_continued():
    old, booted = Reading(2, 900, True, 0), Reading(4, 300, False, 0)
    foreign, recent = Reading(9, 800, True, 0), Reading(4, 500, True, 0)
    assert running_clock_ms([old, booted, foreign], 3, 5) is None
    assert passed_clock_ms([old, booted, foreign], 3, 5) == 300
    assert running_clock_ms([old, booted, foreign, recent, recent.later(7)], 3, 5) == 500
