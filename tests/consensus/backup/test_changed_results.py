"""A repair says which results it changes, and invents no earlier state."""

import os
import subprocess
import sys
from dataclasses import dataclass

import pytest

from consensus import ConfigError, MethodMachine, Refused, Replay, command
from consensus.launcher.ports import free_addresses
from tests.consensus.backup.conftest import run


class Orders(MethodMachine, label=""):  # so that its first command has the index 1
    def __init__(self):
        self.blocked = []
        self.orders = []

    @command
    def block(self, customer: str) -> None:
        if os.environ.get("BLOCK_ENDS_THE_PROCESS"):
            os._exit(1)
        self.blocked.append(customer)

    @command
    def order(self, customer: str) -> int:
        if customer in self.blocked:
            raise Refused("blocked")
        self.orders.append(customer)
        return len(self.orders) - 1

    @command
    def letters(self) -> set[str]:
        return set("their order differs between processes")


@pytest.fixture
def extract(member, tmp_path):
    replica, orders = member(Orders())
    with replica:
        orders.block("ann")
        with pytest.raises(Refused):
            orders.order("ann")
        orders.order("bob")
        orders.letters()
    source = ("--data-dir", tmp_path / "a", "--machine", f"{__name__}:Orders")
    return lambda *options: run("backup", "extract", tmp_path / "out", *source, *options).output


@pytest.mark.slow
def test_changed_results_are_counted_and_listed(extract):
    output = extract("--skip", 1)
    assert "2 later calls have a different result" in output
    assert '"ann"}\n  before: {"refused": "blocked"}\n  now:    0\n' in output
    assert '"bob"}\n  before: 0\n  now:    1\n' in output
    assert "no later call has a different result" in extract("--skip", 1, "--skip", 2)


@pytest.mark.slow
def test_a_command_that_ends_the_process_can_be_skipped(extract, monkeypatch, tmp_path):
    monkeypatch.setenv("BLOCK_ENDS_THE_PROCESS", "1")
    assert "were not compared" in extract("--skip", 1)
    with Replay(Orders(), backup=tmp_path / "out") as replay:
        assert replay.machine.orders == ["ann", "bob"]


SEATS = """
import sys
from consensus import MethodMachine, Refused, Replica, command, context
from statemachines import Queue

class Visits(MethodMachine):
    pass

class Seats(MethodMachine):
    def __init__(self):
        self.buyers = []

    @command
    def sell(self, buyer: str) -> int:
        if not buyer or len(self.buyers) > 2:
            raise Refused("no seat")
        self.buyers.append(buyer)
        context.push("mails", buyer)
        return len(self.buyers)

def run():
    replica = Replica(sys.argv[1], directory="data")
    seats = replica.replicate(Seats(), "seats")
    replica.replicate(Queue(), "mails")
    replica.replicate(Visits())
    with replica:
        for buyer in "ada", "", "bob", "cyd":
            try:
                seats.sell(buyer)
            except Refused:
                pass
"""


@pytest.mark.slow
def test_a_rerun_lists_the_calls_that_it_changes(tmp_path):
    """The program has three machines and no ``MachineSet``, and the command names one class."""

    def python(*arguments, cwd=tmp_path, check=True):
        command = [sys.executable, "-B", *map(str, arguments)]
        done = subprocess.run(command, cwd=cwd, check=check, capture_output=True, text=True)
        return done.stderr

    def rerun(*options, check=True):
        source = "--data-dir", "old/data", "--machine", "seats:Seats", "--rerun-from", 1
        return python(
            "-m", "consensus.cli", "backup", "extract", "out", *source, *options, check=check
        )

    (old := tmp_path / "old").mkdir()
    (old / "seats.py").write_text(SEATS)
    python("-c", "import seats; seats.run()", *free_addresses(1), cwd=old)
    corrected = SEATS.replace("> 2", ">= 2").replace("return len(", "return -len(")
    (tmp_path / "seats.py").write_text(corrected)

    said = rerun("--old-code", tmp_path)
    assert "may not have the code that ran them" in said
    assert "2 later calls may have a different result" in said and "add --old-code" in said
    assert '"cyd"}\n  before: unknown\n  now:    {"refused": "no seat"}\n' in said
    assert '"cyd"}\n  before: unknown\n' in rerun()
    said = rerun("--old-code", old)
    assert "3 later calls have a different result" in said and "add --old-code" not in said
    assert '"bob"}\n  before: 2\n  now:    -2\n' in said
    assert '"cyd"}\n  before: 3\n  now:    {"refused": "no seat"}\n' in said

    (tmp_path / "seats.py").write_text(corrected.replace("class Visits", "class Other"))
    (tmp_path / "visits.py").write_text(SEATS)
    assert "Add --machine Visits=MODULE:Visits" in rerun(check=False)
    assert '"cyd"}' in rerun("--machine", "Visits=visits:Visits")


def licences(default=50, initial=0):
    @dataclass
    class Licence:
        seats: int = default

    class Licences(MethodMachine, label=""):
        def __init__(self):
            self.seats = initial

        @command
        def issue(self) -> Licence:
            self.seats += Licence().seats
            return Licence()

    return Licences()


@pytest.mark.parametrize("change", [{"default": 5}, {"initial": 7}], ids=str)
def test_another_value_outside_the_commands_is_another_program(member, tmp_path, change):
    for machine in licences(), licences(**change):
        replica, proxy = member(machine)
        with replica:
            proxy.issue()
            proxy.issue()
    with Replay(licences(**change), tmp_path / "a", index=3) as replay:
        assert replay.machine.seats == 100 + change.get("default", 50)
    with pytest.raises(ConfigError, match="another program"):
        Replay(licences(**change), tmp_path / "a", skip=[2])
