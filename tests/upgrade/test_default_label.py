"""A group of the previous release without a label gets the default label of its program."""

import contextlib
import json
import os
import subprocess
import sys

import pytest

from tests.ports import reserved_addresses
from tests.upgrade.releases import PRESENT
from tests.waiting import wait_until_sync

PROGRAM = """
import json, logging, sys
from consensus import MethodMachine, Replica, command, query


class Counter(MethodMachine):
    def __init__(self):
        self.value = 0

    @command
    def add(self):
        self.value += STEP
        return self.value

    @query
    def read(self):
        return self.value


logging.basicConfig(level=logging.INFO)
directory, join, own, *members = sys.argv[1:]
replica = Replica(own, members, directory, timeout_s=60, **({"join": join} if join else {}))
counter = replica.replicate(Counter())
with replica:
    for line in sys.stdin:
        print(json.dumps(eval(line)), flush=True)
"""

pytestmark = pytest.mark.slow


class Members(contextlib.ExitStack):
    """Processes with their own copies of the program. The first ones found the group."""

    def __init__(self, directory, founders=3):
        super().__init__()
        self.founders = founders
        self.directory = directory
        self.addresses = reserved_addresses(5)
        self.running = {}
        self.log = self.enter_context((directory / "log").open("a"))

    def start(self, number, release=PRESENT, step=1, edits=()):
        (folder := self.directory / str(number)).mkdir(exist_ok=True)
        source = PROGRAM.replace("STEP", str(step))
        for old, new in edits:
            assert old in source
            source = source.replace(old, new)
        (folder / "app.py").write_text(source)
        own, founders = self.addresses[number], self.addresses[: self.founders]
        peers = ["", own, *founders] if own in founders else [founders[0], own]
        self.running[number] = process = subprocess.Popen(
            [sys.executable, "app.py", "data", *peers],
            cwd=folder,
            env={**os.environ, "PYTHONPATH": str(release.tree)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.log,
            text=True,
        )
        self.enter_context(process)
        self.callback(process.kill)

    def kill(self, number):
        self.running[number].kill()
        self.running.pop(number).wait()

    def stop(self, number):
        member = self.running.pop(number)
        member.communicate(timeout=60)
        return member.returncode

    def ask(self, number, expression):
        member = self.running[number]
        print(expression, file=member.stdin, flush=True)
        return json.loads(member.stdout.readline())

    def ask_all(self, expression):
        return [self.ask(number, expression) for number in self.running]

    def labels(self):
        return set(self.ask_all("replica.report().label"))


def test_a_group_is_upgraded_after_crashes_and_is_joined_and_edited(tmp_path, previous):
    count = 0

    def each_adds(step=1):
        nonlocal count
        for number in members.running:
            count += step
            assert members.ask(number, "counter.add()") == count

    with Members(tmp_path) as members:
        for number in range(3):
            members.start(number, previous)
        each_adds()
        for number in range(3):
            assert members.labels() == {""}
            members.kill(number)
            members.start(number)
            if number == 0:
                members.start(3)
            each_adds()
        wait_until_sync(lambda: "" not in members.labels(), 60)
        (first,) = members.labels()
        each_adds()
        log = (tmp_path / "log").read_text()
        assert "step='name'" in log and "step='begin'" not in log  # commands have never paused

        for number in range(4):
            members.kill(number)
            members.start(number, step=10)
            wait_until_sync(lambda n=number: members.ask(n, "replica.health().ready"), 60)
        members.start(4, step=10)
        each_adds(10)
        assert members.ask_all("counter.read()") == [count] * 5
        assert not members.labels() & {"", first}


def test_members_are_downgraded_before_the_activation(tmp_path, previous):
    with Members(tmp_path) as members:
        for number in range(3):
            members.start(number, previous)
        assert members.ask_all("counter.add()") == [1, 2, 3]
        for count, release in enumerate([PRESENT, previous], 4):
            for number in 0, 1:
                members.kill(number)
                members.start(number, release)
            assert members.ask(0, "counter.add()") == count
            assert members.labels() == {""}
        assert members.ask_all("counter.read()") == [5] * 3


ADAPTED = [
    ("@command", "@command(atomic=False)"),
    ("def add(self):", "def add(self) -> int:  # raftyard: allow"),
    ("(MethodMachine):", "(MethodMachine):\n    __not_state__ = ['cache']\n"),
    ("import json,", "from consensus import proxy\nimport json,"),
]
"""The kinds of edits that an upgrade can require, and that change no command's code."""


@pytest.mark.drill("refusal: this program cannot use the data in")
@pytest.mark.parametrize("edit", [("+= 1", "+= 10"), ("value = 0", "value = 9")])
def test_an_edit_does_not_replay_the_log_of_the_previous_release(tmp_path, previous, edit):
    with Members(tmp_path, founders=1) as members:
        members.start(0, previous)
        assert members.ask(0, "counter.add()") == 1
        wait_until_sync((tmp_path / "0" / "data" / "group.json").exists, 60)
        members.kill(0)
        members.start(0, edits=[edit])
        assert members.stop(0) == 1
        assert "Undo the edit, wait until the member serves" in (tmp_path / "log").read_text()
        members.start(0, edits=ADAPTED)
        assert members.ask(0, "counter.add()") == 2
        assert members.stop(0) == 0
        members.start(0, edits=[*ADAPTED, edit])
        assert members.ask(0, "counter.read()") == 2
