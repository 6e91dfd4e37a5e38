"""A member with a table, timers, a consumer and SQLite, in any release from 0.5 on.

It makes calls all the time. For each line of input it prints its acknowledged calls, the names
in each part of the state, and its problems. The line "pause" ends the calls.
"""

import contextlib
import itertools
import json
import os
import sys
import threading
import time
from dataclasses import dataclass, replace
from datetime import date

from consensus import (
    ConsensusError,
    MethodMachine,
    Replica,
    Table,
    command,
    context,
    query,
    with_options,
)
from statemachines import Database, subscribe


@dataclass
class Line:
    name: str
    day: date


class Journal(MethodMachine, label=os.environ["LABEL"]):
    def __init__(self):
        self.lines = []
        self.rows = Table()
        self.confirmed = []
        self.audited = Table()

    @command
    def add(self, line: Line, tags=("new",)):
        self.lines.append((line, tags))
        self.rows[line.day, line.name] = replace(line)  # a row shares no object with an attribute
        context.schedule(self.confirm, line.name, after=0.5, key=line.name)
        context.emit(line)

    @command
    def confirm(self, name: str):
        self.confirmed.append(name)

    @command
    def audit(self, name: str):
        self.audited[name] = True

    @query
    def names(self):
        return [line.name for line, _ in self.lines], [line.name for line in self.rows.values()]

    @query
    def followed(self):
        return self.confirmed, list(self.audited)


def consume():
    while not stopping.is_set():
        with contextlib.suppress(ConsensusError):
            for event in subscribe(journal, Line, name="audit", ttl_s=2, idle_s=0.5):
                journal.audit(event.value.name)


def write():
    for number in itertools.count():
        name, began_s = f"{os.getpid()}-{number}", time.monotonic()
        try:
            journal.add(Line(name, date(2030, 1, 1)))
            database.execute("INSERT INTO lines VALUES (?)", [name])
            acknowledged.append(name)
        except ConsensusError:
            pass
        # One consumer must keep up with three writers, also on a busy host.
        if pausing.wait(min(0.05 + 2 * (time.monotonic() - began_s), 1)):
            return


if __name__ == "__main__":
    directory, own, *members = sys.argv[1:]
    replica = Replica(own, members, directory, snapshot_entries=40)
    journal = replica.replicate(Journal())
    database = replica.replicate(Database())
    acknowledged, pausing, stopping = [], threading.Event(), threading.Event()
    with replica:
        with_options(database, timeout_s=60).execute("CREATE TABLE IF NOT EXISTS lines (name)")
        for work in write, consume:
            threading.Thread(target=work, daemon=True).start()
        for line in sys.stdin:
            if line == "pause\n":
                pausing.set()
            problems = replica.status().problems
            own, rows = list(acknowledged), database.query("SELECT name FROM lines")
            states = *journal.names(), [name for (name,) in rows]
            print(json.dumps([own, states, journal.followed(), problems]), flush=True)
        pausing.set()
        stopping.set()
