"""Releases of two machines. Version 2 counts the orders of each customer."""

import dataclasses
import sys

from consensus import MethodMachine, Replica, command, context, migration, query
from statemachines.sqlite import SqliteMachine


def first():
    class Shop(MethodMachine):
        def __init__(self):
            self.orders = []

        @command
        def buy(self, customer: str) -> int:
            self.orders.append(customer)
            return len(self.orders)

        @query
        def read(self) -> dict:
            return {"orders": self.orders}

    return Shop


def second(**options):
    class Shop(MethodMachine, **{"version": 2} | options):
        def __init__(self):
            self.orders = []
            self.counts = {}
            self.migrations = 0

        @migration(2)
        def count_orders(self):
            self.migrations += 1
            for customer in self.orders:
                self.counts[customer] = self.counts.get(customer, 0) + 1
                if not customer:
                    raise ValueError(self.orders)

        @command
        def buy(self, customer: str) -> int:
            self.orders.append(customer)
            if context.version() >= 2:
                self.counts[customer] = self.counts.get(customer, 0) + 1
            return len(self.orders)

        @command
        def forget(self, customer: str) -> None:
            self.orders.remove(customer)

        @query
        def read(self) -> dict:
            return {"orders": self.orders, "counts": self.counts, "migrations": self.migrations}

    return Shop


def corrected():
    class Shop(second()):
        @migration(2)
        def count_orders(self):
            self.migrations += 1
            self.counts = {each: self.orders.count(each) for each in self.orders if each}

    return Shop


def unstorable():
    class Shop(second()):
        @migration(2)
        def count_orders(self):
            self.migrations += 1
            self.counts = dict.fromkeys(map(str, range(5000)), 0) | {"secret": iter(self.orders)}

    return Shop


@dataclasses.dataclass
class Totals:
    sold: int = 0


def with_new_class():
    class Shop(second()):
        def __init__(self):
            super().__init__()
            self.totals = Totals()

    return Shop


class Receipt:
    """A long chain of receipts can be stored, but 0.9 copies it recursively, and fails."""

    def __init__(self, previous):
        self.total, self.previous = 1, previous


def with_receipt(base, **options):
    class Shop(base, **options):
        @command
        def keep(self) -> None:
            self.receipt = None
            for _ in range(600):
                self.receipt = Receipt(self.receipt)

        @command
        def discard(self) -> int:
            return vars(self).pop("receipt").total

    return Shop


def first_sql():
    class Shop(SqliteMachine):
        migrations = ("CREATE TABLE orders (customer)",)

        @command
        def buy(self, customer: str) -> None:
            self.db.execute("INSERT INTO orders VALUES (?)", [customer])

    return Shop


def second_sql(**options):
    class Shop(SqliteMachine, version=2, **options):
        migrations = (*first_sql().migrations, "CREATE TABLE counted (customer)")

        @migration(2)
        def count_orders(self):
            self.db.execute("INSERT INTO counted SELECT customer FROM orders")

        @command
        def buy(self, customer: str) -> None:
            self.db.execute("INSERT INTO orders VALUES (?)", [customer])
            if context.version() >= 2:
                self.db.execute("INSERT INTO counted VALUES (?)", [customer])

        @query
        def read(self) -> list:
            return [customer for (customer,) in self.db.execute("SELECT * FROM counted")]

    return Shop


def unique_sql():
    class Shop(first_sql(), version=2):
        migrations = (*first_sql().migrations, "CREATE UNIQUE INDEX once ON orders (customer)")

    return Shop


if __name__ == "__main__":
    release, name, directory, client_address, *members = sys.argv[1:]
    replica = Replica(
        name, dict(zip("abc", members, strict=True)), directory, client_address=client_address
    )
    replica.replicate({"1": first, "2": second}[release]()())
    with replica:
        sys.stdin.read()
