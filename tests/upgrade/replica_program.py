"""A member that calls a machine in memory and SQLite without a pause, in any release since 0.2.0.

For each line of input it prints its acknowledged calls, both states, and its problems.
"""

import itertools
import json
import os
import sys
import threading
from dataclasses import dataclass
from datetime import date

from consensus import ConsensusError, MethodMachine, Replica, command, query, with_options
from statemachines import Database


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
            database.execute("INSERT INTO lines VALUES (?)", [name])
            acknowledged.append(name)
        except ConsensusError:
            pass
        if stopping.wait(0.002):
            return


if __name__ == "__main__":
    directory, own, *members = sys.argv[1:]
    replica = Replica(own, members, directory, snapshot_entries=40)
    journal = replica.replicate(Journal())
    database = replica.replicate(Database())
    acknowledged, stopping = [], threading.Event()
    with replica:
        with_options(database, timeout_s=60).execute("CREATE TABLE IF NOT EXISTS lines (name)")
        threading.Thread(target=write, daemon=True).start()
        for _ in sys.stdin:
            problems = getattr(replica.status(), "problems", ())
            own, rows = list(acknowledged), database.query("SELECT name FROM lines")
            states = journal.names(), [name for (name,) in rows]
            print(json.dumps([own, states, problems]), flush=True)
        stopping.set()
