"""A member that catches up, or is unavailable for another reason, does not call itself slow."""

import contextlib
import random
from types import SimpleNamespace

import attrs
import pytest

from consensus import ConsensusError
from consensus.hosting.reports.reporter import Reporter
from consensus.node import slowness
from consensus.node.slowness import SAMPLE_S, Slowness, _Sample
from consensus.problems import Code, Problem
from tests.consensus.group.program.switch.groups import redeploy
from tests.consensus.group.program.switch.programs import in_memory
from tests.waiting import wait_until_sync

RATE = 1000
"""The commands that the machine applies in a second."""


def verdicts(monkeypatch, seed, backlog_s, load, *, in_one_batch=False):
    """Return for each sample of a minute whether a member with that share of load is slow."""
    chance = random.Random(seed)
    engine = SimpleNamespace(node_id="a", election_timeout_s=1, scaled_timeout_s=float)
    watch = Slowness(engine, None)
    due, applied, found = 1, 1, []
    for number in range(int(60 / SAMPLE_S)):
        due += int(RATE * SAMPLE_S * load * chance.uniform(0.5, 1.5))
        due += backlog_s * RATE // 4 * (2 <= number < 6)  # the leader connects, and sends the log
        applied = min(due, applied + int(RATE * SAMPLE_S))
        running = backlog_s * RATE * (in_one_batch and number >= 2 and applied < backlog_s * RATE)
        shown = 1 if running else applied
        sample = _Sample(number * SAMPLE_S, due, shown, running, applied < due, None, False)
        monkeypatch.setattr(slowness, "_sample_of", lambda *_, sample=sample: sample)
        watch._sample()
        watch._timer.cancel()
        found.append(bool(watch.cause))
    return found


@pytest.mark.parametrize("load", [0, 0.3, 0.8])
@pytest.mark.parametrize("in_one_batch", [False, True])
async def test_a_member_that_catches_up_after_a_restart_is_not_slow(
    monkeypatch, load, in_one_batch
):
    for seed in range(5):
        assert not any(verdicts(monkeypatch, seed, 10 + 10 * seed, load, in_one_batch=in_one_batch))


@pytest.mark.parametrize("load", [1.2, 2, 10])
async def test_a_member_that_falls_behind_stays_slow(monkeypatch, load):
    for seed in range(5):
        found = verdicts(monkeypatch, seed, 10 * seed, load)
        assert all(found[found.index(True) :])


@pytest.mark.slow
def test_a_member_with_another_program_is_not_taken_for_behind(replica_group):
    """Under load its disk is always busy, so it would report that disk."""
    group = replica_group(in_memory("v1", 1))
    redeploy(group, in_memory("v2", 2), "a")
    replica = group.replicas["a"]

    async def verdict(_):
        reporter = replica._started().runner.reporter
        seen = reporter.seen_by_leader()
        problems = seen.details.problems if seen and seen.reachable and seen.details else ()
        if any(problem.code is Code.LABEL_DIFFERS for problem in problems):
            return seen.available, reporter.is_behind_leader()
        return None

    wait_until_sync(lambda: replica._run(verdict) == (False, False), 60)
    assert {problem.code for problem in group.problems()} <= {Code.LABEL_DIFFERS}


@pytest.mark.slow
@pytest.mark.parametrize("code", [Code.MEMBER_SLOW, Code.MEMBER_UNREACHABLE])
def test_the_leaders_finding_is_shown_once_and_in_its_place(replica_group, monkeypatch, code):
    """A member's status has no warnings about the group, such as one from just after a restart."""
    group = replica_group(in_memory("v1", 1))
    finding, view_of = Problem(code, "the leader has found it", ["a"]), Reporter._member

    def with_finding(self, member, status):
        view = view_of(self, member, status)
        return attrs.evolve(view, problem=finding) if member.id == "a" else view

    def is_shown_once():
        if group.leader() == "a":
            with contextlib.suppress(ConsensusError):
                group.replicas["a"].transfer_leadership("b")
            return False
        health, status = group.replicas["a"].health(), group.replicas["a"].status()
        is_in_place = (finding in status.problems) == (code is Code.MEMBER_SLOW)
        return health.ready and health.problems.count(finding) == 1 and is_in_place

    monkeypatch.setattr(Reporter, "_member", with_finding)
    wait_until_sync(is_shown_once, 60)
