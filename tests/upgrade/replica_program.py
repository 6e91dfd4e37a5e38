"""A member that calls its machine without a pause, in any release with ``Replica``.

For each line of input it prints its acknowledged calls, the state, and its problems.
"""

import itertools
import json
import os
import sys
import threading
from dataclasses import dataclass
from datetime import date

from consensus import ConsensusError, MethodMachine, Replica, command, query


@dataclass
class Line:
    name: str
    day: date


class Journal(MethodMachine):
    def __init__(self):
        self.lines = []

    @command
    def add(self, line: Line, tags=("new",)):
        self.lines.append((line, tags))

    @query
    def names(self):
        return [line.name for line, _ in self.lines]


def write():
    for number in itertools.count():
        name = f"{os.getpid()}-{number}"
        try:
            journal.add(Line(name, date(2030, 1, 1)))
            acknowledged.append(name)
        except ConsensusError:
            pass
        if stopping.wait(0.002):
            return


if __name__ == "__main__":
    directory, own, *members = sys.argv[1:]
    replica = Replica(own, members, directory, snapshot_entries=40)
    journal = replica.replicate(Journal())
    acknowledged, stopping = [], threading.Event()
    with replica:
        threading.Thread(target=write, daemon=True).start()
        for _ in sys.stdin:
            problems = getattr(replica.status(), "problems", ())
            print(json.dumps([list(acknowledged), journal.names(), problems]), flush=True)
        stopping.set()
