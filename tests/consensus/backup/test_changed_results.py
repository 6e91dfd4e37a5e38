"""A repair says which results it changes, and invents no earlier state."""

import os
from dataclasses import dataclass

import pytest

from consensus import ConfigError, MethodMachine, Refused, Replay, command
from tests.consensus.backup.conftest import run


class Orders(MethodMachine):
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


def licences(default=50, initial=0):
    @dataclass
    class Licence:
        seats: int = default

    class Licences(MethodMachine):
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
