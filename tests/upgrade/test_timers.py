"""Timers in a group that has a member of release 0.2.0."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest

from consensus.launcher.ports import free_addresses
from tests.upgrade.releases import PRESENT
from tests.waiting import wait_until_sync

PROGRAM = Path(__file__).with_name("timers_program.py")


def ask(process, line=""):
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline()


@pytest.mark.slow
@pytest.mark.timeout(300)
def test_a_timer_waits_for_the_upgrade_of_a_member_that_it_would_halt(tmp_path, previous):
    peers = free_addresses(3)

    def start(number, release):
        process = subprocess.Popen(
            [sys.executable, PROGRAM, tmp_path / str(number), peers[number], *peers],
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        return process

    def has_warned():
        return any(f"Upgrade {peers[2]}" in ask(each) for each in current)

    with contextlib.ExitStack() as stack:
        current = [start(0, PRESENT), start(1, PRESENT)]
        assert ask(current[0]).startswith("0")  # so one of these two leads
        old = start(2, previous)
        assert ask(old).startswith("0")
        ask(current[0], "set")
        wait_until_sync(has_warned, 60)
        assert [ask(each)[:1] for each in (*current, old)] == ["0"] * 3

        old.communicate(timeout=100)
        start(2, PRESENT)
        wait_until_sync(lambda: ask(current[0]).startswith("1"), 60)
        wait_until_sync(lambda: not has_warned(), 60)
