"""Stored data with timers, an offset and an identity open: ``$time`` 1 and ``clock.json`` 1.

``python -m tests.upgrade.formats.test_time_format FILE.tar.xz`` writes such a sample.
"""

import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from consensus import MethodMachine, Replica, command, context, query
from consensus.launcher.ports import free_addresses
from tests.waiting import wait_until_sync

SAMPLE = Path(__file__).parents[1] / "stored" / "time-1.tar.xz"


class Host:
    def __init__(self, year):
        self.year = year

    def now_ms(self):
        return round(datetime(self.year, 6, 1, tzinfo=UTC).timestamp() * 1000)

    def steady_s(self):
        return time.monotonic()


class Reminders(MethodMachine):
    def __init__(self):
        self.notes = []

    @command
    def remind(self, year: int):
        context.schedule(self.note, year, at=datetime(year, 1, 1, tzinfo=UTC), key=("year", year))

    @command
    def forget(self, year: int):
        context.cancel(("year", year))

    @command
    def note(self, year: int):
        self.notes.append(year)

    @query
    def read(self):
        return self.notes, context.now().year, len(context.group_id())


def member(directory, host, **options):
    replica = Replica("a", {"a": free_addresses(1)[0]}, directory / "a", clock=host, **options)
    return replica, replica.replicate(Reminders())


def write_sample(path):
    """The snapshot has the identity and three timers. The log has a timer, an offset and a run."""
    with tempfile.TemporaryDirectory() as name:
        directory, host = Path(name), Host(2100)
        replica, reminders = member(directory / "first", host)
        with replica:
            for year in (2101, 2103, 2104):
                reminders.remind(year)
            replica.backup(directory / "backup")
        replica, reminders = member(directory, host, restore=directory / "backup")
        with replica:
            reminders.read()
        replica, reminders = member(directory, host)
        with replica:
            reminders.remind(2105)
            host.year = 2102
            wait_until_sync(lambda: reminders.read()[0], 60)
            replica._started().read(lambda runner: runner.node.halt("no snapshot"))
        owner = ["--owner=0", "--group=0", "--numeric-owner"]
        subprocess.run(["tar", "-cJSf", Path(path).resolve(), *owner, "a"], cwd=name, check=True)


@pytest.mark.slow
def test_stored_timers_keep_their_keys_and_run_once(tmp_path, monkeypatch):
    monkeypatch.setattr("consensus.services.time.timekeeper.boot_id", lambda: "a later boot")
    subprocess.run(["tar", "-xf", SAMPLE], cwd=tmp_path, check=True)
    replica, reminders = member(tmp_path, host := Host(2100))
    with replica:
        assert reminders.read() == ([2101], 2102, 16)
        reminders.forget(2104)
        host.year = 2106
        wait_until_sync(lambda: 2105 in reminders.read()[0], 60)
        assert reminders.read() == ([2101, 2103, 2105], 2106, 16)


if __name__ == "__main__":
    write_sample(sys.argv[1])
