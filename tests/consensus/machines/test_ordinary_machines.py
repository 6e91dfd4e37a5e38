"""Hosted machines with ordinary objects, and with changed initial values."""

from collections import defaultdict

import pytest

from consensus import MethodMachine, Replica, command, query
from tests.interop import free_ports


class Account:
    def __init__(self, bank):
        self.bank, self.balances = bank, defaultdict(int)

    def deposit(self, amount):
        self.balances["EUR"] += amount
        self.bank.total += amount


class Bank(MethodMachine):
    def __init__(self, limit=10, log_type=list):
        self.limit, self.log, self.total, self.accounts = limit, log_type(), 0, {}

    @command(atomic=True)
    def deposit(self, name: str, amount: int) -> int:
        self.accounts.setdefault(name, Account(self)).deposit(amount)
        return self.total

    @query
    def balance(self, name: str, currency: str) -> int:
        return self.accounts[name].balances[currency]

    @query
    def currencies(self, name: str) -> list:
        return list(self.accounts[name].balances)


@pytest.fixture
def start(tmp_path):
    def start(machine, **options):
        replica = Replica(address, directory=tmp_path, timeout_s=60, **options)
        return replica, replica.replicate(machine)

    address = f"127.0.0.1:{free_ports(1)[0]}"
    return start


@pytest.mark.slow
@pytest.mark.parametrize("checking", [False, True])
def test_an_object_can_refer_to_its_machine(start, checking):
    for total in (5, 10):
        replica, bank = start(Bank(), checking=checking)
        with replica:
            assert bank.deposit("ann", 5) == total
            replica.save_snapshot()
            assert not replica.status().problems


def test_a_query_adds_no_key_to_a_defaultdict(start):
    replica, bank = start(Bank())
    with replica:
        bank.deposit("ann", 5)
        assert (bank.balance("ann", "USD"), bank.currencies("ann")) == (0, ["EUR"])


@pytest.mark.slow
def test_a_rebuild_does_not_take_the_state_for_the_initial_values(replica_group, caplog):
    group = replica_group(Bank)
    group.proxy(Bank).deposit("ann", 5)
    group.settle()
    group.replicas["b"].rebuild()
    group.restart("b")
    assert "change that with a migration" not in caplog.text


@pytest.mark.slow
def test_another_initial_value_is_reported(start, caplog):
    for machine, count in (Bank(), 0), (Bank(), 0), (Bank(20, set), 2):
        replica, bank = start(machine)
        with replica:
            bank.deposit("ann", 5)
        assert caplog.text.count("change that with a migration") == count
    assert "Bank.limit of a new machine has another value" in caplog.text
    assert "Bank.log of a new machine has the type set, and had list" in caplog.text
