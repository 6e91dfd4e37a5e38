"""An operator's switch finishes in a group whose members run both releases."""

import contextlib
import os
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.upgrade.releases import PRESENT, PREVIOUS_COMMIT, RELEASE_0_8, released

PROGRAM = """
import sys
from consensus import MethodMachine, Replica, command

label, directory, own, *members = sys.argv[1:]

class Shop(MethodMachine, label=label):
    def __init__(self):
        self.sales = []

    @command
    def sell(self):
        self.sales.append(label)
        return " ".join(self.sales)

replica = Replica(own, members, directory, timeout_s=90)
shop = replica.replicate(Shop())
replica.start()

def lead_and_begin_switch(label):
    replica.transfer_leadership(replica.name)
    return replica.status().engine.leader == replica.name and replica.begin_switch(label) > 0

print("started", flush=True)
for line in sys.stdin:
    print(eval(line), flush=True)
replica.stop()
"""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("commit", [RELEASE_0_8, PREVIOUS_COMMIT])
def test_a_leader_of_an_earlier_release_supplies_the_state(tmp_path, commit):
    addresses = free_addresses(3)

    def start(number, release, label):
        arguments = [label, tmp_path / str(number), addresses[number], *addresses]
        process = subprocess.Popen(
            [sys.executable, "-c", PROGRAM, *arguments],
            cwd=release.tree,
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        assert process.stdout.readline() == "started\n"
        return process

    def ask(member, line):
        print(line, file=member.stdin, flush=True)
        return member.stdout.readline().strip()

    with contextlib.ExitStack() as stack:
        old = start(0, released(commit), "v1")
        others = [start(number, PRESENT, "v1") for number in (1, 2)]
        assert ask(old, "shop.sell()") == "v1"
        for number in (1, 2):
            others[number - 1].communicate(timeout=60)
            others[number - 1] = start(number, PRESENT, "v2")
        assert ask(old, "shop.sell()") == "v1 v1"
        assert ask(old, "lead_and_begin_switch('v2')") == "True"
        assert ask(others[0], "shop.sell()") == "v1 v1 v2"
        assert ask(others[1], "shop.sell()") == "v1 v1 v2 v2"
