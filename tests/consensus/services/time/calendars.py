"""A group whose hosts have wrong wall clocks, and a machine that shows its time."""

import time
from datetime import timedelta

import pytest

from consensus import MethodMachine, command, context, query
from statemachines import Locks
from tests.consensus.services.failures.conftest import Members
from tests.waiting import wait_until_sync

DAY_S = 86_400
HOUR_MS = 3_600_000


class Host:
    def __init__(self):
        self.ahead_s = 0

    def now_ms(self):
        return round((time.time() + self.ahead_s) * 1000)

    def steady_s(self):
        return time.monotonic()


class Calendar(MethodMachine):
    def __init__(self):
        self.notes = []

    @command
    def stamp(self):
        return context.time(), context.clock_ms() / 1000

    @command
    def remind(self):
        context.schedule(self.note, "date", at=context.now() + timedelta(hours=1))
        context.schedule(self.note, "duration", after=timedelta(hours=1))

    @command
    def note(self, text):
        self.notes.append(text)

    @query
    def read(self):
        return self.notes, context.group_id()


class Group(Members):
    def shift(self, names, ahead_s):
        for name in names:
            self.clocks.setdefault(name, Host()).ahead_s = ahead_s

    def acquire(self, name):
        return self.callers[name][1].acquire("lock", name, HOUR_MS)["held"]

    def days_ahead(self, name="a"):
        """Return the days by which the date and the clock for durations are ahead."""
        return tuple(round((each - time.time()) / DAY_S) for each in self.proxies[name].stamp())

    def wait_problem(self, name, text):
        wait_until_sync(lambda: text in " ".join(self[name].status().problems), 60, text)


@pytest.fixture
def start(members):
    def start(*machines, ahead_s=0, **options):
        group = members(*machines or (Calendar, Locks), kind=Group, start=False, **options)
        group.shift(group.names, ahead_s)
        group.start()
        return group

    return start
