"""A group of ``replica_program``, whose members can run any release."""

import contextlib
import json
import os
import subprocess
import sys
from pathlib import Path

from tests.ports import reserved_addresses
from tests.waiting import wait_until_sync

PROGRAM = Path(__file__).with_name("replica_program.py")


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
