"""A group with a table, timers, a consumer and SQLite is upgraded member by member under load."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.ports import reserved_addresses
from tests.upgrade.releases import PRESENT, previous_release
from tests.waiting import wait_until_sync

PROGRAM = Path(__file__).with_name("replica_program.py")
RESTARTS = [(0, True), (0, False), (1, True), (2, True), (0, False), (0, True)]
"""Each member's number, and whether it starts with the present release. One member goes back, and
an old member catches up from an upgraded leader."""


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.drill("UPGRADING.md#rolling-upgrade", "release-waits")
@pytest.mark.parametrize("label", ["", "v1"])
def test_no_call_is_lost(tmp_path, monkeypatch, label):
    monkeypatch.setenv("LABEL", label)
    old = previous_release()
    addresses = reserved_addresses(3)
    members = {}
    acknowledged = set()

    def start(number, release):
        if number in members:
            members[number].communicate(timeout=60)
            assert members[number].returncode == 0
        process = subprocess.Popen(
            [sys.executable, PROGRAM, tmp_path / str(number), addresses[number], *addresses],
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        members[number] = stack.enter_context(process)
        stack.callback(process.kill)

    def ask(member, line=""):
        print(line, file=member.stdin, flush=True)
        own, states, followed, problems = json.loads(member.stdout.readline())
        acknowledged.update(own)
        for state in states:
            assert acknowledged <= set(state) and len(set(state)) == len(state)
        assert not [each for each in problems if "the activation of Raftyard" not in each]
        return own, states, followed

    def count_calls(member):
        return len(ask(member)[0])

    def has_finished():
        """Each timer has run once, the consumer has had each event, and the states are equal."""
        first, *others = [ask(each, "pause")[1:] for each in members.values()]
        (names, *_), (confirmed, audited) = first
        return others == [first] * 2 and sorted(names) == sorted(confirmed) == audited

    def all_serve():
        for member, before in [(each, count_calls(each)) for each in members.values()]:
            wait_until_sync(lambda m=member, n=before: count_calls(m) > n + 10, 60)

    with contextlib.ExitStack() as stack:
        for number in range(3):
            start(number, old)
        for number, is_upgraded in RESTARTS:
            all_serve()
            start(number, PRESENT if is_upgraded else old)
        all_serve()
        wait_until_sync(has_finished, 90)
    refused = subprocess.run(
        [sys.executable, PROGRAM, tmp_path / "0", addresses[0], *addresses],
        env={**os.environ, "PYTHONPATH": str(old.tree)},
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert "later release" in refused.stderr  # the group was activated
