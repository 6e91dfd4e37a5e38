"""The parts of ``raftyard upgrade`` that the drills of the product example do not reach."""

import pytest
from click.testing import CliRunner

from consensus import SyncClient
from consensus.cli.app import main
from consensus.cli.deploy.upgrade_lock import why_not_locked
from consensus.cli.deploy.upgrade_rules import ServerView, why_not_stop
from consensus.operations import Health
from consensus.problems import Code, Problem
from consensus.report import GroupReport, MemberDetails, MemberView
from consensus.testing import ReplicaGroup
from statemachines import Locks, Queue


@pytest.mark.slow
@pytest.mark.parametrize(
    ("machines", "second"), [([Queue, Locks], "another server is being upgraded"), ([Queue], "")]
)
def test_hosts_take_turns_if_the_group_has_locks(machines, second):
    def try_lock(name):
        with SyncClient(group.client_address(name)) as client:
            group.replicas[name].wait_ready(60)
            view = ServerView(group.replicas[name].health(60), client.report())
            assert view.health.serving and not view.has_outage_anyway
            return why_not_locked(client, view)

    with ReplicaGroup(*machines, ports=True) as group:
        assert [try_lock(name) for name in "aba"] == ["", second, ""]


@pytest.mark.parametrize("problems", [(), (Problem(Code.STATE_DIFFERS, "c differs"),)])
def test_no_server_stops_while_a_difference_blocks_the_switch(problems):
    def member(name, problems=()):
        details = MemberDetails("follower", 1, 5, 5, problems=problems)
        return MemberView(name, f"{name}:1", "follower", reachable=True, details=details)

    report = GroupReport("a", "b", 1, (member("a"), member("b"), member("c", problems)))
    view = ServerView(Health(live=True, serving=True, ready=True, problems=()), report)
    assert why_not_stop(view) == "c:1 reports that the members' states differ" * len(problems)


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--endpoints=127.0.0.1:1,127.0.0.1:2", "only the member of this host"),
        ("--probe=8080", "--probe must be a URL"),
        ("--wait=1", "current is not a link"),
    ],
)
def test_a_mistake_is_reported_before_anything_stops(tmp_path, monkeypatch, flag, message):
    monkeypatch.setattr("sys.argv", [str(tmp_path / "2/bin/raftyard")])
    flags = "--unit=unused", f"--data-dir={tmp_path}", "--endpoints=127.0.0.1:1"
    arguments = ["upgrade", "shop:Shop", *flags, "--probe=http://127.0.0.1:1", flag]
    result = CliRunner().invoke(main, arguments)
    assert result.exit_code and message in result.output
