"""Machines that receive entries directly, and groups of replicas."""

import json

import pytest

from consensus import Entry
from consensus.machines.outcomes.results import decode_result
from consensus.machines.signatures.encoding import Call
from consensus.testing import ReplicaGroup
from statemachines.sqlite import Database
from tests.waiting import wait_until_sync

CLOCK_MS = 1_893_553_445_678  # 2030-01-02 03:04:05.678
TIMEOUT_S = 60
alone = pytest.mark.parametrize("members", [1], indirect=True)


class Driver:
    def __init__(self, directory, kind=Database):
        directory.mkdir(exist_ok=True)
        self.directory, self.machine = directory, kind()
        self.restart()

    def restart(self):
        self.machine.open_storage(self.directory)

    def apply(self, calls, step_ms=0):
        """Apply calls as one batch; return the result or exception of each."""
        table, outcomes = self.machine._raftyard_methods, []
        entries = [
            Entry(
                1, index, CLOCK_MS + index * step_ms, Call(*call, checked=True).encode(table.codec)
            )
            for index, call in enumerate(calls, self.machine.position().index + 1)
        ]
        for result in self.machine.apply_batch(entries):
            try:
                outcomes.append(decode_result(result, table))
            except Exception as error:
                outcomes.append(error)
        return outcomes

    def batch(self, *statements):
        return self.apply([("execute", {"sql": sql}) for sql in statements])

    def execute(self, *statements):
        """Return the rows of the last statement, or raise the first error."""
        for outcome in (outcomes := self.batch(*statements)):
            if isinstance(outcome, Exception):
                raise outcome
        return outcomes[-1]["rows"]


class Members(ReplicaGroup):
    """Members in real time, which the test starts one by one."""

    def run(self, name, *machines, **options):
        """Start or restart a member with these objects; return its proxy, or several."""
        factories = tuple(lambda each=each: each for each in machines)
        self.restart(name, machines=factories, wait=False, clock=None, **options)
        return self.callers[name] if len(machines) > 1 else self.callers[name][0]

    def file(self, name):
        (path,) = (self.directory / name).glob("machines/*/state-*.sqlite")
        return path

    def wait_for_problem(self, name, text):
        status = self.replicas[name].status
        wait_until_sync(lambda: text in " ".join(status().problems), TIMEOUT_S, text)

    def wait_for_reports(self):
        """Wait until every member has stored the programs of all."""

        def has_all(name):
            path = self.directory / name / "group.json"
            return path.exists() and len(json.loads(path.read_text())["reports"]) == len(self.names)

        wait_until_sync(lambda: all(map(has_all, self.names)), TIMEOUT_S)
