"""How the leader's view of a member affects whether it is reported as slow."""

import contextlib
import time

import attrs
import pytest

from consensus import ConsensusError, Member, Node
from consensus.hosting.status import slow_peers
from consensus.hosting.status.reporter import Reporter
from consensus.problems import Code, Problem
from consensus.runtime.stats import EngineStats, PeerTraffic
from consensus.testing import RecordingMachine
from tests.consensus.deployment.switch.groups import redeploy
from tests.consensus.deployment.switch.programs import in_memory
from tests.consensus.node.scripted import ScriptedEngine
from tests.waiting import wait_until_sync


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


@pytest.mark.parametrize(
    ("behind", "awaiting", "cause"),
    [("", "", None), ("b", "", "the network does not deliver"), ("b", "b", "waits for a snapshot")],
)
def test_any_engine_can_supply_the_leaders_view(monkeypatch, behind, awaiting, cause):
    monkeypatch.setattr(slow_peers, "BEHIND_S", 0)
    engine = ScriptedEngine()
    engine.stats = lambda: EngineStats(
        peers={"b": PeerTraffic(received_s=time.monotonic())},
        members_behind=frozenset(behind),
        members_awaiting_snapshot=frozenset(awaiting),
    )
    peers = slow_peers.SlowPeers(lambda: engine, 60)
    peers.observe()
    problem = peers.problem(Member("b", ""), None, Node(RecordingMachine(), engine))
    assert cause in problem.text if cause else problem is None
