"""Programs whose commands differ only in a constant, in memory and on disk."""

import threading

from consensus import MethodMachine, command, context, migration, query
from consensus.backup.migrations import THREAD_NAME
from statemachines.sqlite import SqliteMachine

TABLE = "CREATE TABLE sales (id INTEGER PRIMARY KEY, price INTEGER)"
SCALE = """
    CREATE TABLE factors (factor INTEGER NOT NULL);
    INSERT INTO factors VALUES (factor());
    UPDATE sales SET price = price * factor();
"""


def in_memory(label, price, convert=None):
    """With `convert`, the program has a migration that multiplies each price by it."""

    class Shop(MethodMachine, label=label, version=2 if convert else 1, auto_activate=False):
        def __init__(self):
            self.sales = []

        @command
        def sell(self):
            self.sales.append(price)
            return price

        @command
        def sell_later(self):
            context.schedule(self.sell, after=60)

        @command
        def exhaust(self):
            raise MemoryError

        @query
        def prices(self):
            return self.sales

        if convert:

            @migration(2)
            def convert_prices(self):
                self.sales = [price * int(convert) for price in self.sales]

    return Shop


def on_disk(label, price, convert=None):
    class Shop(SqliteMachine, label=label):
        migrations = (TABLE, f"UPDATE sales SET price = price * {convert}") if convert else (TABLE,)

        @command
        def sell(self):
            self.db.execute("INSERT INTO sales (price) VALUES (?)", [price])
            return price

        @command
        def sell_later(self):
            context.schedule(self.sell, after=60)

        @command
        def exhaust(self):
            raise MemoryError

        @query
        def prices(self):
            return [row[0] for row in self.db.execute("SELECT price FROM sales ORDER BY id")]

    return Shop


def with_factor(former, label, factor):
    """Return the successor of one of these programs. Its migration fails if `factor` is None.

    The factor stands for a setting of the host, so the code is the same on all members. A sample
    in ``tests/upgrade`` has the hash of that code.
    """
    if former is in_memory:

        class Shop(in_memory(label, 2), version=2):
            @migration(2)
            def convert_prices(self):
                self.sales = [price * factor for price in self.sales]

        return Shop

    class Shop(on_disk(label, 2)):
        migrations = (TABLE, SCALE)

        @classmethod
        def define_functions(cls, functions):
            super().define_functions(functions)
            functions.create_function("factor", 0, lambda: factor, deterministic=True)

    return Shop


def fail_after_trial():
    if threading.current_thread().name != THREAD_NAME:
        raise ValueError
