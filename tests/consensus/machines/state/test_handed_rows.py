"""A handover includes the rows that changed after a member's early trial, with their indexes."""

from dataclasses import dataclass

import pytest

from consensus import MethodMachine, Table, command, migration, query
from tests.consensus.deployment.rollout.groups import roll, wait_for_label

pytestmark = pytest.mark.slow

ROWS = 100


def program(version):
    @dataclass
    class Order:
        customer: str
        if version > 1:
            paid: bool = False

    class Shop(MethodMachine, label=f"v{version}", version=version, auto_switch=True):
        def __init__(self):
            self.orders = Table(indexes=["customer"])

        @command
        def put(self, numbers: list[int], customer: str) -> Order:
            self.orders.update({number: Order(customer) for number in numbers})
            return Order(customer)

        @command
        def delete(self, number: int):
            del self.orders[number]

        @query
        def orders_of(self, customer: str):
            return {key: row.paid for key, row in self.orders.where(customer=customer).items()}

        if version > 1:

            @migration(2)
            def pay(self):
                self.orders[3].paid = True

    return Shop


def test_a_prepared_member_gets_the_later_rows(replica_group):
    former, new = program(1), program(2)
    group = replica_group(former)
    shop = group.proxy(former, member="c")
    shop.put(list(range(ROWS)), "ann")
    group.settle()
    roll(group, new, "a")
    shop.put([3, ROWS], "bob")
    group.proxy(former, member="b").delete(4)
    roll(group, new, "b", "c")
    wait_for_label(group, "c", "v2")
    for name in "abc":
        shop = group.proxy(new, member=name)
        assert shop.orders_of("bob") == {3: True, ROWS: False}
        assert list(shop.orders_of("ann")) == [*range(3), *range(5, ROWS)]
