"""A group with a table, timers, a consumer and SQLite is upgraded under load."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.ports import reserved_addresses
from tests.upgrade.releases import PRESENT, RELEASE_0_5, RELEASE_0_11, released
from tests.waiting import wait_until_sync

PROGRAM = Path(__file__).with_name("replica_program.py")
RESTARTS = [(0, True), (0, False), (1, True), (2, True), (0, False), (0, True)]
"""Each member's number, and whether it starts with the present release. One member goes back, and
an old member catches up from an upgraded leader."""


pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]


class Group(contextlib.ExitStack):
    """Three members that make calls. Each question also checks that no acknowledged one is lost."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.addresses = reserved_addresses(3)
        self.members = {}
        self.acknowledged = set()

    def launch(self, number, release, **options):
        directory, own = self.directory / str(number), self.addresses[number]
        process = subprocess.Popen(
            [sys.executable, PROGRAM, directory, own, *self.addresses],
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            **options,
        )
        self.enter_context(process)
        self.callback(process.kill)
        return process

    def start(self, release, *numbers):
        for number in numbers:
            self.members[number] = self.launch(number, release)

    def stop(self, number):
        member = self.members.pop(number)
        member.communicate(timeout=60)
        assert member.returncode == 0

    def ask(self, member, line=""):
        print(line, file=member.stdin, flush=True)
        own, states, followed, problems = json.loads(member.stdout.readline())
        self.acknowledged.update(own)
        for state in states:
            assert self.acknowledged <= set(state) and len(set(state)) == len(state)
        assert not [each for each in problems if "the activation of Raftyard" not in each]
        return own, states, followed

    def all_serve(self):
        for member, before in [(it, len(self.ask(it)[0])) for it in self.members.values()]:
            wait_until_sync(lambda m=member, n=before: len(self.ask(m)[0]) > n + 10, 60)

    def has_finished(self):
        """Each timer has run once, the consumer has had each event, and the states are equal."""
        first, *others = [self.ask(each, "pause")[1:] for each in self.members.values()]
        (names, *_), (confirmed, audited) = first
        return others == [first] * 2 and sorted(names) == sorted(confirmed) == audited


@pytest.mark.drill("UPGRADING.md#rolling-upgrade", "release-waits")
@pytest.mark.parametrize("label", ["", "v1"])
def test_no_call_is_lost(tmp_path, monkeypatch, previous, label):
    monkeypatch.setenv("LABEL", label)
    with Group(tmp_path) as group:
        group.start(previous, 0, 1, 2)
        for number, is_upgraded in RESTARTS:
            group.all_serve()
            group.stop(number)
            group.start(PRESENT if is_upgraded else previous, number)
        group.all_serve()
        wait_until_sync(group.has_finished, 90)
        group.stop(0)
        _, error = group.launch(0, previous, stderr=subprocess.PIPE).communicate(timeout=100)
    assert "later release" in error  # the group was activated


@pytest.mark.drill("OLDER_RELEASES.md#stop-upgrade-and-start")
@pytest.mark.parametrize("crashes", [False, True], ids=["shutdown", "crash"])
@pytest.mark.parametrize("commit", [RELEASE_0_5, RELEASE_0_11])
def test_an_older_group_opens_after_all_members_have_stopped(
    tmp_path, monkeypatch, commit, crashes
):
    monkeypatch.setenv("LABEL", "v1")
    with Group(tmp_path) as group:
        group.start(released(commit), 0, 1, 2)
        group.all_serve()
        for member in group.members.values():
            group.ask(member, "" if crashes else "pause")
        for number, member in [*group.members.items()]:
            if crashes:
                member.kill()
                member.wait()
            else:
                group.stop(number)
        group.start(PRESENT, 0, 1, 2)
        group.all_serve()
        wait_until_sync(group.has_finished, 90)
