"""Stored data with machine set 2, call headers, logged defaults and ``group.json`` 1 open.

``python -m tests.upgrade.formats.test_group_formats FILE.tar.xz`` writes such a sample.
"""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from consensus import MethodMachine, Refused, Replica, command, context, events, query, with_options
from consensus.launcher.ports import free_addresses

SAMPLE = Path(__file__).parents[1] / "stored" / "group-2.tar.xz"
HASHES = SAMPLE.with_name("hashes-1.json")
"""The ``hashes.json`` of a member that has applied all of the sample."""


class SoldOut(Refused):
    pass


class Tickets(MethodMachine):
    def __init__(self):
        self.sold = []

    @command(atomic=True)
    def sell(self, name, price=10):
        self.sold.append((name, price, context.uuid4()))
        if name == "late":
            raise SoldOut(len(self.sold))
        context.emit(self.sold[-1])
        return self.sold[-1]

    @command
    def confirm(self, ticket):
        self.sold.append(ticket)

    @query
    def read(self):
        return self.sold


def open_replica(directory):
    replica = Replica("a", {"a": free_addresses(1)[0]}, Path(directory) / "a.raftyard")
    return replica, replica.replicate(Tickets())


def sell(tickets, name):
    with pytest.raises(SoldOut):
        with_options(tickets, idempotency_key=f"late {name}").sell("late")
    return with_options(tickets, idempotency_key=name).sell(name)


def test_state_results_and_events_of_snapshot_and_log(tmp_path):
    subprocess.run(["tar", "xf", SAMPLE], cwd=tmp_path, check=True)
    replica, tickets = open_replica(tmp_path)
    with replica, events(tickets, after=0) as stream:
        first, second = sell(tickets, "snapshot"), sell(tickets, "log")
        assert tickets.read() == [first, first, second, second] and second[:2] == ("log", 10)
        assert [stream.get(10).value for _ in range(2)] == [first, second]
        assert not replica.status().problems


def test_stored_hashes_are_compared(tmp_path):
    subprocess.run(["tar", "xf", SAMPLE], cwd=tmp_path, check=True)
    stored, file = HASHES.read_text(), tmp_path / "a.raftyard" / "hashes.json"
    for text, count in (stored.replace('"sold": "', '"sold": "0'), 1), (stored, 0):
        file.write_text(text)
        replica, tickets = open_replica(tmp_path)
        with replica:
            assert len(tickets.read()) == 4 and len(replica.status().problems) == count


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        replica, tickets = open_replica(directory)
        with replica:
            tickets.confirm(sell(tickets, "snapshot"))
            replica.save_snapshot()
            tickets.confirm(sell(tickets, "log"))
            subprocess.run(["tar", "cSJf", sys.argv[1], "-C", directory, "a.raftyard"], check=True)
