"""A stopped group gets a new Raftyard and a new program in one package."""

import contextlib
import os
import subprocess
import sys

import pytest

from consensus.launcher.ports import free_addresses
from tests.upgrade.releases import (
    PRESENT,
    RELEASE_0_6,
    RELEASE_0_7,
    RELEASE_0_8,
    RELEASE_0_9,
    RELEASE_0_10,
    released,
)

PROGRAM = """
import contextlib, os, sys, time
from consensus import MethodMachine, ReadFailed, Replica, command, migration

label, directory, own, *members = sys.argv[1:]
options = {} if label == "old" else {"auto_switch": True, "version": 2}

class Meter(MethodMachine, label=label, **options):
    def __init__(self):
        self.total = 0

    @command
    def add(self):
        self.total += 1
        return self.total

    if options:
        @migration(2)
        def convert(self):
            assert label != "fails-early"
            assert label != "fails-late" or not os.path.exists(f"{directory}/before-switch.backup")
            self.total *= 100

replica = Replica(own, members, directory, timeout_s=90)
meter = replica.replicate(Meter())
with contextlib.suppress(ReadFailed):
    replica.start()
has_failed = False
while options and not (has_failed or (health := replica.health()).serving):
    has_failed = "trial has failed" in str(health.problems)
    time.sleep(0.1)
print(0 if has_failed else meter.add(), flush=True)
sys.stdin.read()
replica.stop()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("commit", "size", "bad_label"),
    [
        (RELEASE_0_6, 1, "fails-early"),
        (RELEASE_0_7, 3, "fails-early"),
        (RELEASE_0_8, 1, "fails-late"),
        (RELEASE_0_9, 1, "fails-late"),
        (RELEASE_0_10, 1, "fails-late"),
    ],
)
def test_the_old_package_starts_again_and_a_corrected_one_serves(tmp_path, commit, size, bad_label):
    addresses = free_addresses(size)

    def run(release, label):
        """Let each member add once, and return the total; 0 if the trials have failed."""
        with contextlib.ExitStack() as stack:
            members = []
            for number, own in enumerate(addresses):
                member = subprocess.Popen(
                    [sys.executable, "-c", PROGRAM, label, tmp_path / str(number), own, *addresses],
                    cwd=release.tree,
                    env={**os.environ, "PYTHONPATH": str(release.tree)},
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                )
                stack.callback(stack.enter_context(member).kill)
                members.append(member)
            total = max(int(member.stdout.readline()) for member in members)
            for member in members:
                member.communicate(timeout=60)
            return total

    assert run(released(commit), "old") == size
    assert run(PRESENT, bad_label) == 0
    assert run(released(commit), "old") == 2 * size
    assert run(PRESENT, "new") == 201 * size
