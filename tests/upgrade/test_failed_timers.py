"""A group keeps failed timers and accepts pushed jobs only when all members are upgraded."""

import contextlib
import runpy
import subprocess
import sys

import pytest

from consensus import Replica, SyncClient, proxy
from consensus.launcher.ports import free_addresses
from statemachines import Queue
from tests.consensus.hosting.status.waiting import wait_for
from tests.upgrade.releases import previous_release

PROGRAM = """
import sys
from consensus import MethodMachine, Replica, command, context
from statemachines import Queue

class Seats(MethodMachine, label=""):  # its members have no source file
    @command
    def send(self, seat: int) -> None:
        context.push("Queue", seat)

    @command
    def plan(self, seat: int) -> None:
        context.schedule(self.expire, seat, after=0, key=seat)

    @command
    def expire(self, seat: int) -> None:
        raise KeyError(seat)

if __name__ == "__main__":
    directory, client_address, *addresses = sys.argv[1:]
    replica = Replica("a", dict(zip("abc", addresses)), directory, client_address=client_address)
    replica.replicate(Seats())
    replica.replicate(Queue())
    with replica:
        sys.stdin.read()
"""


def listed_by_all(*expected):
    def check(report):
        lists = [each.failing_timers for each in report.details.values()]
        return [[(it.key, it.has_ended) for it in each] for each in lists] == [[*expected]] * 3

    return check


@pytest.mark.slow
def test_a_failed_timer_ends_in_a_mixed_group_and_is_kept_after_the_upgrade(tmp_path):
    *addresses, old_client = free_addresses(4)
    members = dict(zip("abc", addresses, strict=True))
    (tmp_path / "seats.py").write_text(PROGRAM)
    machine = runpy.run_path(str(tmp_path / "seats.py"))["Seats"]
    command = [sys.executable, "-c", PROGRAM, tmp_path / "a", old_client, *addresses]
    with contextlib.ExitStack() as running:

        def start(name):
            replica = Replica(name, members, tmp_path / name)
            seats = replica.replicate(machine())
            replica.replicate(Queue())
            return running.enter_context(replica), seats

        old = subprocess.Popen(command, cwd=previous_release().tree, stdin=subprocess.PIPE)
        running.enter_context(old)
        running.callback(old.kill)
        (new, seats), _ = start("b"), start("c")
        wait_for(new.report, lambda it: "a" in it.details)
        new.transfer_leadership("b")
        seats.plan(1)
        wait_for(new.report, listed_by_all(("1", True)))
        assert new.retry_timers() == 0
        with pytest.raises(AttributeError, match=r"needs Raftyard 0\.13"):
            seats.send(1)
        with SyncClient([old_client]) as client:
            client.rebuild()  # the old release must read the failure in the leader's snapshot
            assert [each.key for each in client.report().details["a"].failing_timers] == ["1"]

        old.communicate()
        start("a")
        wait_for(new.report, lambda it: it.members[0].release == it.members[1].release)
        seats.plan(2)
        wait_for(new.report, listed_by_all(("1", True), ("2", False)))
        assert new.discard_timers("Seats.expire") == 1
        seats.send(2)
        assert wait_for(proxy(new, Queue).peek, bool) == {"id": 1, "item": 2}
