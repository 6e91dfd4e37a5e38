"""The report of a group in which a member runs the previous release, as follower and as leader."""

import contextlib
import subprocess
import sys

import pytest
from click.testing import CliRunner

from consensus import Replica, SyncClient
from consensus.cli import main
from consensus.launcher.ports import free_addresses
from consensus.problems import Code
from statemachines import Counter
from tests.consensus.hosting.status.waiting import wait_for
from tests.upgrade.releases import previous_release

MEMBER = """
import sys
from consensus import Replica
from statemachines import Counter

directory, client_address, *addresses = sys.argv[1:]
replica = Replica("a", dict(zip("abc", addresses)), directory, client_address=client_address)
replica.replicate(Counter())
with replica:
    sys.stdin.read()
"""


def has_all_members(report):
    return report.tolerated_failures == 1 and all(each.release for each in report.members)


@pytest.mark.slow
def test_a_mixed_group_is_reported_from_each_address(tmp_path):
    *addresses, old_client, new_client = free_addresses(5)
    members = dict(zip("abc", addresses, strict=True))
    command = [sys.executable, "-c", MEMBER, tmp_path / "a", old_client, *addresses]
    with contextlib.ExitStack() as running:
        old = subprocess.Popen(command, cwd=previous_release().tree, stdin=subprocess.PIPE)
        running.enter_context(old)
        running.callback(old.kill)
        new = Replica("b", members, tmp_path / "b", client_address=new_client)
        third = Replica("c", members, tmp_path / "c")
        for each in new, third:
            each.replicate(Counter())
            running.enter_context(each)
        both = running.enter_context(SyncClient([old_client, new_client]))

        new.transfer_leadership("b")
        report = wait_for(third.report, lambda it: has_all_members(it) and it.leader == "b")
        assert report.members[0].release == "0.12.0"
        wait_for(third.report, lambda it: it.from_leader and it.members[0].lag == 0)
        wait_for(both.report, lambda it: "a" in it.details)
        assert both.list_timers() == ()

        new.transfer_leadership("a")
        wait_for(new.report, lambda it: has_all_members(it) and it.leader == "a")
        wait_for(new.report, lambda it: it.from_leader and it.active_release == "0.12")
        third.stop()
        wait_for(new.report, lambda it: Code.REDUNDANCY_LOST in [p.code for p in it.problems])

        done = CliRunner().invoke(main, ["status", "--endpoints", old_client, "--timeout", "30"])
        assert done.exit_code == 0 and "redundancy-lost" in done.stdout
