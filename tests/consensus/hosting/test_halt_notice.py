"""A member that halts tells its peers why, in words that contain no data."""

import contextlib
import resource
import subprocess
import sys

import pytest

from consensus import Replica, SyncClient, proxy
from consensus.engines.native.driver import Driver
from consensus.errors import ConsensusError, Halted
from consensus.hosting import leader as operations
from consensus.launcher.ports import free_addresses
from consensus.problems import Code
from statemachines import Counter
from tests.consensus.hosting.status.waiting import wait_for
from tests.consensus.served import Notes
from tests.drills.members import group  # noqa: F401
from tests.upgrade.releases import previous_release
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow

OLD_MEMBER = """
import sys
from consensus import Replica
from statemachines import Counter

name, directory, client_address, *addresses = sys.argv[1:]
replica = Replica(name, dict(zip("abc", addresses)), directory, client_address=client_address)
replica.replicate(Counter())
with replica:
    sys.stdin.read()
"""


def unreachable(report):
    return [problem for problem in report.problems if problem.code is Code.MEMBER_UNREACHABLE]


def halt(replica):
    async def halt_node(node):
        node.halt("the customer's name")

    replica._run(halt_node)


@pytest.mark.parametrize("leader", "ac")
def test_the_peers_quote_the_notice_until_the_member_returns(group, leader):
    group.create("founded")
    if group["a"].report().leader != leader:
        group["a"].transfer_leadership(leader)
    group.assert_whole("abc")
    halt(group["c"])
    for name in "ab":
        problem = group.problem(name, "member-unreachable", "has halted")
        assert problem.cause == "the member c has halted: its state machine cannot continue"
        assert "follow the advice in that member's log" in problem.remedy
        assert "customer" not in str(group[name].report().to_json())
    group.run("c")
    group.assert_whole("abc")
    group.stop("c")
    problem = group.problem("a", "member-unreachable")
    assert "halted" not in problem.cause
    assert problem.remedy.startswith("First read that member's log")


def test_a_requested_rebuild_is_no_halt_but_a_later_halt_is(group, caplog):
    group.create("founded")
    group["c"].rebuild()
    group.assert_whole("abc")
    assert "a peer has halted" not in caplog.text
    halt(group["c"])
    group.problem("a", "member-unreachable", "has halted")
    assert "a peer has halted" in caplog.text


def test_a_repeated_rebuild_is_no_halt(group, caplog, monkeypatch):
    group.create("founded")
    with monkeypatch.context() as withholding:
        withholding.setattr(Driver, "_send_state", lambda driver, request: None)
        for _ in range(2):
            wait_until_sync(lambda: group["c"].status().engine.leader, 60)
            with pytest.raises(ConsensusError, match="has not ended"):
                group["c"].rebuild(timeout_s=3)
    group.assert_whole("abc")
    assert "a peer has halted" not in caplog.text


def test_a_halt_ends_the_wait_for_a_transfer(group, monkeypatch):
    async def ask(node, *request):
        node.halt("a test")
        return "not yet"

    group.create("founded")
    monkeypatch.setattr(operations, "_ask", ask)
    with pytest.raises(Halted, match="a test"):
        group["a"].transfer_leadership()


def test_a_failure_during_a_requested_rebuild_is_a_halt(group):
    class Unrestorable(Notes):
        def restore_steps(self, chunks, position):
            yield from super().restore_steps(chunks, position)
            if self.notes:
                raise RuntimeError("cannot restore")

    group.create("founded", machine=Unrestorable)
    with pytest.raises(ConsensusError):
        group["c"].rebuild()
    group.problem("a", "member-unreachable", "has halted")


@pytest.mark.parametrize(
    ("names", "remedy"), [("abc", "Ask another member"), ("a", "Resolve the halt first")]
)
def test_a_member_reports_its_halt_after_its_engine_has_stopped(group, names, remedy):
    async def halt_and_stop(node):
        node.halt("a test")
        await node.engine.stop()

    group.create("founded", names)
    group["a"]._run(halt_and_stop)
    remedies = {problem.code: problem.remedy for problem in group["a"].report().problems}
    assert Code.MEMBER_HALTED in remedies
    assert remedies[Code.NO_LEADER].startswith(remedy)


def test_a_halted_member_does_not_cancel_its_notice(group):
    """Until it is stopped, its peers can connect to it again."""
    group.create("founded")

    async def halt_and_meet_a(node):
        member = node.engine.member
        member._halt("a test")
        member.peers.peer_introduced("a", group.at["a"], 0)
        return member.transport.knows("a")

    assert not group["c"]._run(halt_and_meet_a)


@pytest.mark.parametrize(("leader", "victim"), ["ab", "ac", "cb", "ca"])
def test_old_and_new_members_survive_each_others_halt(tmp_path, leader, victim):
    """``a`` runs the previous release. In "cb" and "ab", it also gets the leader's report."""
    *addresses, old_client = free_addresses(4)
    command = [sys.executable, "-c", OLD_MEMBER, "a", tmp_path / "a", old_client, *addresses]
    with contextlib.ExitStack() as running:
        old = subprocess.Popen(command, cwd=previous_release().tree, stdin=subprocess.PIPE)
        running.enter_context(old)
        running.callback(old.kill)
        members = dict(zip("abc", addresses, strict=True))
        new = {name: Replica(name, members, tmp_path / name) for name in "bc"}
        counters = {name: replica.replicate(Counter()) for name, replica in new.items()}
        for replica in new.values():
            running.enter_context(replica)
        survivor = "b" if victim == "c" else "c"
        report = wait_for(new[survivor].report, lambda it: it.tolerated_failures == 1)
        if report.leader != leader:
            new[survivor].transfer_leadership(leader)
        if victim == "a":
            resource.prlimit(old.pid, resource.RLIMIT_FSIZE, (1, 1))
        else:
            halt(new[victim])
        counters[survivor].add(1)
        (problem,) = unreachable(wait_for(new[survivor].report, unreachable))
        assert "has halted" in problem.cause
        if victim != "a":
            client = running.enter_context(SyncClient([old_client]))
            wait_for(client.report, unreachable)
            proxy(client, Counter).add(1)
        assert counters[survivor].read() == 1 + (victim != "a")
