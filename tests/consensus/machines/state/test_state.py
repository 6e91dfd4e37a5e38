"""A restored machine equals the original, and goes on as the original does."""

import dataclasses
import random
import threading
from collections import defaultdict
from typing import ClassVar

import attrs
import pytest

from consensus import MethodMachine, command
from consensus.machines.state.attributes import copy_state, get_state, lost_slots, put_back
from tests.consensus.codec.states import attached, hashes, machine_class, restored, written


@pytest.mark.parametrize("seeds", [range(15), pytest.param(range(15, 200), marks=pytest.mark.slow)])
def test_replay_restore_and_rollback_agree(seeds):
    for seed in seeds:
        rng = random.Random(seed)
        kind = machine_class(rng)
        replayed, restarted, rolled_back = machines = [attached(kind) for _ in range(3)]
        for _ in range(5):
            restarted = machines[1] = restored(restarted)
            saved = copy_state(rolled_back)
            for _ in range(3):
                rolled_back.change(rng.randrange(10**9))
            put_back(rolled_back, saved)
            for change in rng.sample(range(10**9), 8):
                for machine in machines:
                    machine.change(change)
            for other in restarted, rolled_back:
                assert other.described() == replayed.described(), seed
                assert hashes(get_state(other)) == hashes(get_state(replayed)), seed


def shop(rate):
    class Shop(MethodMachine):
        RATES: ClassVar = {"tea": rate, "format": str.upper, "lock": threading.Lock()}
        groups: ClassVar = defaultdict(lambda: 0)
        stock: ClassVar = {}
        log: ClassVar = []
        count = 0

        @command
        def add(self, item):
            self.stock[item] = self.RATES["tea"]
            Shop.log.append(item)
            type(self).count += 1
            return list(self.stock.items()), self.log, self.count

    return Shop


def test_changed_class_attributes_are_state_and_constants_are_not():
    machine = attached(shop(1))
    assert get_state(machine) == {}
    machine.add("a")
    assert restored(machine, shop(2)).add("b") == ([("a", 1), ("b", 2)], ["a", "b"], 2)


def test_class_attributes_are_rolled_back():
    machine = attached(shop(1))
    saved = copy_state(machine)
    machine.add("a")
    put_back(machine, saved)
    assert get_state(machine) == {}


def test_a_changed_class_attribute_of_an_unsupported_type_is_reported():
    machine = attached(shop(1))
    machine.groups["a"] += 1
    with pytest.raises(TypeError, match="at 'groups', the factory"):
        written(get_state(machine))


def test_an_alias_of_an_unchanged_class_attribute_stays_one():
    machine = attached(shop(1))
    machine.current = machine.stock
    other = restored(machine)
    assert other.current is other.stock


def test_a_deleted_attribute_stays_deleted_and_a_new_one_gets_its_default():
    class First(MethodMachine):
        def __init__(self):
            self.code, self.entry = "1234", 1

    class Second(First):
        def __init__(self):
            super().__init__()
            self.new = 5

    machine = First()
    del machine.code
    assert vars(restored(restored(machine), Second)) == {"entry": 1, "new": 5}


@attrs.define
class Slotted(MethodMachine):
    cents: int = attrs.field(default=1, converter=lambda euros: euros * 100)


def test_converters_do_not_run_again():
    assert restored(Slotted(2)).cents == 200


class Cents:
    def __get__(self, record, owner):
        return 0 if record is None else vars(record).get("price", 0)

    def __set__(self, record, euros):
        vars(record)["price"] = 100 * euros


def test_setters_of_fields_do_not_run_again():
    def set_debt(self, debt):
        assert debt <= self.limit
        self._debt = debt

    class Bank(MethodMachine):
        @dataclasses.dataclass
        class Loan:
            limit: int
            debt: int = property(lambda self: self._debt, set_debt)
            price: int = Cents()

    bank, other = Bank(), Bank()
    bank.loan = Bank.Loan(9, 5, 2)
    bank.loan.limit = 0
    other.restore(b"".join(bank.snapshot().chunks()))
    for loan in other.loan, copy_state(bank).attributes["loan"]:
        assert vars(loan) == {"limit": 0, "_debt": 5, "price": 200}


def test_a_snapshot_without_slots_is_recognised():
    machine = Slotted()
    assert lost_slots(machine, {}) == ["cents"]
    assert not lost_slots(machine, get_state(machine))
    del machine.cents
    assert not lost_slots(machine, get_state(machine))
