"""Programs that differ in a constant, perhaps in their migrations, and perhaps by a defect."""

import dataclasses
import enum
import functools
import threading
from typing import Any, NamedTuple

from consensus import ConfigError, MethodMachine, command, context, migration, query
from consensus.machines.calls.encoding import decode_call
from consensus.testing.lifecycle.run import Run
from consensus.types import Entry
from statemachines import SqliteMachine

HANG_S = 120


class Defect(enum.StrEnum):
    """The last migration of a program with a defect never succeeds on a member."""

    NONE = ""
    NO_START = "no start"
    """The machine in memory lacks a stored class, and the machine on disk cannot be created."""
    RAISES = "raises"
    HANGS = "hangs"
    KILLS = "kills"
    """Members are threads, so ``SwitchRun`` crashes a member whose trial is in the migration."""
    LATE = "late"
    """It passes its trial, and fails after Migrate."""
    LATE_KILL = "late kill"
    """It passes its trial, and ends each member that applies it."""


LATE_DEFECTS = (Defect.LATE, Defect.LATE_KILL)
KILLING_DEFECTS = (Defect.KILLS, Defect.LATE_KILL)


class Program(NamedTuple):
    """A sale stores ``price``."""

    label: str
    price: int = 1
    migrations: int = 0
    defect: Defect = Defect.NONE
    removes_field: bool = False
    """Loading the state with this program loses the credits of the customers."""
    adds_class: bool = False
    """No other program can read a state that this program has saved."""
    can_quote: bool = False
    """Adds a command. Without that or a label, members cannot see that the price has changed."""

    @property
    def options(self) -> dict[str, Any]:
        return {"label": self.label} if self.label else {}

    def fails_at(self, number: int) -> bool:
        return bool(self.defect) and number == self.migrations

    def fails_in(self, entry: Entry) -> bool:
        """Return whether an entry runs the migration with the defect."""
        method = decode_call(entry.command).method
        return bool(self.defect) and method.endswith(f"_{self.migrations + 1}")

    def corrected(self) -> "Program":
        return self._replace(defect=Defect.NONE, removes_field=False, adds_class=False)


PROGRAMS: dict[type, Program] = {}
"""The program of each class that was created."""


class Host:
    """What the defects know about the running history. A process runs one history at a time."""

    current: "Host"

    def __init__(self, run: Run) -> None:
        self._run = run
        self.hanging: set[Program] = set()
        self.has_ended = threading.Event()

    def used_programs(self) -> set[Program]:
        """Return the programs with which a member has begun to apply an entry."""
        classes = set().union(*self._run.records.classes.copy().values())
        return {PROGRAMS[kind] for kind in classes if kind in PROGRAMS}

    def passes(self, program: Program) -> bool:
        """Run the defect of a program, and return whether its migration succeeds."""
        if program.defect in (Defect.HANGS, Defect.KILLS):
            self.hanging.add(program)
            self.has_ended.wait(HANG_S)
        return program.defect in LATE_DEFECTS and program not in self.used_programs()


def _conversion(program: Program, number: int) -> Any:
    def convert(self: Any) -> None:
        self.sales = [(item, price + 100) for item, price in self.sales]

    def fail(self: Any) -> None:
        self.sales.clear()
        if not Host.current.passes(program):
            raise ValueError("a mistake in the migration")

    return migration(number + 1)(fail if program.fails_at(number) else convert)


def _customer_class(program: Program) -> type:
    name = "Buyer" if program.defect is Defect.NO_START else "Customer"
    credit = [] if program.removes_field else [("credit", int, 0)]
    fields = [("item", int), *credit]
    kind = dataclasses.make_dataclass(name, fields, slots=True)
    kind.__module__ = __name__
    return kind


@functools.cache
def in_memory(program: Program) -> type[MethodMachine]:
    price = program.price
    numbers = range(1, program.migrations + 1)
    conversions = {f"convert_{number}": _conversion(program, number) for number in numbers}
    migrations = type("Migrations", (), conversions)
    customer = _customer_class(program)

    @dataclasses.dataclass
    class Settings:
        limit: int = 3

    class Till(migrations, MethodMachine, version=program.migrations + 1, **program.options):
        customers: list[customer]
        if program.adds_class:
            settings: Settings

        def __init__(self) -> None:
            self.sales: list[tuple[int, int]] = []
            self.customers = []
            if program.adds_class:  # an assignment would declare the attribute in all programs
                vars(self).update(settings=Settings())

        @command
        def sell(self, item: int) -> int:
            self.sales.append((item, price))
            self.customers.append(customer(item, 250))
            context.emit(price)
            return price

        @command
        def order(self, item: int) -> None:
            context.schedule(self.deliver, item, after=1)

        @command
        def deliver(self, item: int) -> None:
            self.sales.append((item, price))

        @query
        def read(self) -> list[tuple[int, int]]:
            return list(self.sales)

        if program.can_quote:

            @command
            def quote(self) -> int:
                return price

    PROGRAMS[Till] = program
    return Till


@functools.cache
def on_disk(program: Program) -> type[MethodMachine]:
    price = program.price
    numbers = range(1, program.migrations + 1)
    surcharges = ["defect()" if program.fails_at(number) else 100 for number in numbers]
    scripts = [f"UPDATE sales SET price = price + {amount}" for amount in surcharges]

    def defect() -> int | None:
        return 1 if Host.current.passes(program) else None

    class Receipts(SqliteMachine, **program.options):
        migrations = ("CREATE TABLE sales (id INTEGER PRIMARY KEY, item, price NOT NULL)", *scripts)

        def __init__(self) -> None:
            if program.defect is Defect.NO_START:
                raise ConfigError("a mistake in the program")
            super().__init__()

        @classmethod
        def define_functions(cls, functions: Any) -> None:
            super().define_functions(functions)
            functions.create_function("defect", 0, defect)

        @command
        def sell(self, item: int) -> int:
            self.db.execute("INSERT INTO sales VALUES (NULL, ?, ?)", [item, price])
            context.emit(price)
            return price

        @query
        def read(self) -> list[tuple[int, int]]:
            return self.db.execute("SELECT item, price FROM sales ORDER BY id").fetchall()

        if program.can_quote:

            @command
            def quote(self) -> int:
                return price

    PROGRAMS[Receipts] = program
    return Receipts


SHOPS = {"Till": in_memory, "Receipts": on_disk}
