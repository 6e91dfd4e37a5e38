"""Programs that differ in a constant, perhaps in their migrations, and perhaps by a defect."""

import dataclasses
import enum
import functools
import threading
import time
import zlib
from array import array
from collections.abc import Collection
from typing import Any, NamedTuple

from consensus import (
    ConfigError,
    MethodMachine,
    Table,
    command,
    context,
    migration,
    query,
    source_label,
)
from consensus.machines.signatures.encoding import decode_call
from consensus.testing.lifecycle.run import Run
from consensus.types import Entry
from statemachines import SqliteMachine

HANG_S = 120
PERIOD_S = 3
RARE_ITEMS = range(0, 100, 3)
"""Their sales halt a member, or make its state unstorable."""


class Defect(enum.StrEnum):
    """A mistake in the last migration of a program, or one of the ``FLAWS`` of its sales."""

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
    HOST = "host"
    """It raises on the hosts that lack a setting, also in their trials."""
    LATE_HOST = "late host"
    """It passes each trial, and raises on those hosts after Migrate."""
    CLOCK = "not deterministic"
    UNSTORABLE = "unstorable"
    HALTS = "halts"
    CLASS_ATTRIBUTE = "class attribute"


HOST_DEFECTS = (Defect.HOST, Defect.LATE_HOST)
LATE_DEFECTS = (Defect.LATE, Defect.LATE_KILL, *HOST_DEFECTS)
"""A group can pass Migrate with them."""
KILLING_DEFECTS = (Defect.KILLS, Defect.LATE_KILL)
ROW_DEFECTS = (Defect.NONE, Defect.RAISES, Defect.HANGS, Defect.KILLS)
"""A row migration can have them. After Migrate, it does not call its function again."""
DIVERGING_FLAWS = (Defect.CLOCK, Defect.CLASS_ATTRIBUTE)
FLAWS = (*DIVERGING_FLAWS, Defect.UNSTORABLE, Defect.HALTS)
"""The machine in memory has them. They pass the check, and appear when a command runs."""


class Program(NamedTuple):
    """The source of a release. A sale stores ``price``."""

    price: int = 1
    migrations: int = 0
    defect: Defect = Defect.NONE
    removes_field: bool = False
    """Loading the state with this program loses the credits of the customers."""
    adds_class: bool = False
    """No other program can read a state that this program has saved."""
    can_quote: bool = False
    """Adds a command. Without that or a label, members cannot see that the price has changed."""
    pinned: str | None = None
    """A label that is written in the source."""
    auto_switch: bool = False
    """A rolling restart deploys it. Its machine in memory also has a periodic timer."""
    changes_type: bool = False
    """The stored credits of the customers have a former type, and no migration converts them."""
    row_migrations: tuple[int, ...] = ()
    """The numbers of the migrations that convert the table of the machine in memory, row by row."""

    @property
    def label(self) -> str:
        return _source_label(self) if self.pinned is None else self.pinned

    @property
    def options(self) -> dict[str, Any]:
        if self.auto_switch and self.pinned is None and self.price % 2:
            return {}  # every other release of a rollout relies on the defaults
        return {"label": self.label} | ({"auto_switch": True} if self.auto_switch else {})

    @property
    def is_bad(self) -> bool:
        return bool(self.defect) or self.changes_type

    @property
    def has_bad_migration(self) -> bool:
        return self.defect not in (Defect.NONE, *FLAWS)

    def __str__(self) -> str:
        return f"v{self.price} {self.defect}".strip() + f" ({self.label!r})"

    def fails_at(self, number: int) -> bool:
        return self.has_bad_migration and number == self.migrations

    def fails_in(self, entry: Entry) -> bool:
        """Return whether an entry runs the migration with the defect."""
        method = decode_call(entry.command).method
        return self.has_bad_migration and method.endswith(f"_{self.migrations + 1}")

    def corrected(self, pinned: str | None = None) -> "Program":
        return self._replace(
            defect=Defect.NONE,
            removes_field=False,
            adds_class=False,
            changes_type=False,
            pinned=pinned,
        )


@functools.cache
def _source_label(program: Program) -> str:
    return source_label(__name__, extra=repr(program))


PROGRAMS: dict[type, Program] = {}
"""The program of each class that was created."""


class Host:
    """What the defects know about the running history. A process runs one history at a time."""

    current: "Host"

    def __init__(self, run: Run) -> None:
        self._run = run
        self.hanging: set[Program] = set()
        self.has_ended = threading.Event()
        self.lacking: dict[Program, Collection[str] | str] = {}
        """The hosts on which a migration fails: their names, "leader", or "followers"."""
        self.failed: dict[Program, set[str]] = {}
        """The hosts on which it has failed after Migrate."""
        self.migrated: set[Program] = set()
        """The programs whose migration has succeeded on a host after Migrate."""
        self._first: dict[Program, str] = {}

    def used_programs(self) -> set[Program]:
        """Return the programs with which a member has begun to apply an entry."""
        classes = set().union(*self._run.records.classes.copy().values())
        return {PROGRAMS[kind] for kind in classes if kind in PROGRAMS}

    def passes(self, program: Program, host: str) -> bool:
        """Run the defect of a program, and return whether its migration succeeds."""
        if program.defect in (Defect.HANGS, Defect.KILLS):
            self.hanging.add(program)
            self.has_ended.wait(HANG_S)
        is_trial = program not in self.used_programs()
        if program.defect not in HOST_DEFECTS:
            return program.defect in LATE_DEFECTS and is_trial
        if is_trial or not host:
            return program.defect is Defect.LATE_HOST or not self._lacks_setting(program, host)
        self._first.setdefault(program, host)  # the leader learns first that an entry is committed
        if self._lacks_setting(program, host):
            self.failed.setdefault(program, set()).add(host)
            return False
        self.migrated.add(program)
        return True

    def _lacks_setting(self, program: Program, host: str) -> bool:
        hosts, leader = self.lacking[program], self._first.get(program)
        if not isinstance(hosts, str):
            return host in hosts
        return bool(host and leader) and (host == leader) == (hosts == "leader")


def _row_conversion(program: Program, number: int, host: str) -> Any:
    def convert(key: int, row: dict[str, Any]) -> dict[str, Any]:
        if key % 4 != 1:
            row["price"] += 100 + key % 2
            row["earlier"] = row["later"] = [number, row.get("earlier")]
        return row

    def fail(key: int, row: dict[str, Any]) -> dict[str, Any]:
        if key == 0 and not Host.current.passes(program, host):
            raise ValueError("a mistake in the migration")
        return convert(key, row)

    function = fail if program.fails_at(number) else convert
    return migration(number + 1, rows="latest")(staticmethod(function))


def _conversion(program: Program, number: int, host: str) -> Any:
    if number in program.row_migrations:
        return _row_conversion(program, number, host)

    def convert(self: Any) -> None:
        self.sales = [(item, price + 100) for item, price in self.sales]

    def fail(self: Any) -> None:
        convert(self)
        if not Host.current.passes(program, host):
            raise ValueError("a mistake in the migration")

    return migration(number + 1)(fail if program.fails_at(number) else convert)


def _notes_class(defect: Defect) -> type:
    """Return a base class whose ``note`` must return its argument."""

    class Notes:
        if defect is Defect.CLOCK:

            def note(self, item: int) -> Any:
                return time.time_ns()  # raftyard: allow

        elif defect is Defect.UNSTORABLE:

            def note(self, item: int) -> Any:
                return complex(item) if item in RARE_ITEMS else item

        elif defect is Defect.HALTS:

            def note(self, item: int) -> Any:
                return {each: each for each in range(100) if each not in RARE_ITEMS}[item]

        elif defect is Defect.CLASS_ATTRIBUTE:

            def note(self, item: int) -> Any:
                self.sold.append(item)
                return len(self.sold)

        else:

            def note(self, item: int) -> Any:
                return item

    return Notes


def _customer_class(program: Program) -> type:
    name = "Buyer" if program.defect is Defect.NO_START else "Customer"
    credit_type = str if program.changes_type else int
    credit = [] if program.removes_field else [("credit", credit_type, credit_type())]
    fields = [("item", int), *credit]
    kind = dataclasses.make_dataclass(name, fields, slots=True)
    kind.__module__ = __name__
    return kind


def machine_class(shop: str, program: Program, host: str = "") -> type[MethodMachine]:
    """Return the class as a new process of a member has it. The operator's host has no name."""
    has_own_class = program.defect in (*HOST_DEFECTS, Defect.CLASS_ATTRIBUTE)
    kind = SHOPS[shop](program, host if has_own_class else "")
    if "sold" in vars(kind):
        kind.sold = array("i")
    return kind


@functools.cache
def _in_memory(program: Program, host: str) -> type[MethodMachine]:
    price = program.price
    numbers = range(1, program.migrations + 1)
    conversions = {f"convert_{number}": _conversion(program, number, host) for number in numbers}
    base = type("Migrations", (_notes_class(program.defect),), conversions)
    options = program.options | ({"halt_on_error": True} if program.defect is Defect.HALTS else {})
    customer = _customer_class(program)

    @dataclasses.dataclass
    class Settings:
        limit: int = 3

    class Till(base, MethodMachine, version=program.migrations + 1, **options):
        customers: list[customer]
        if program.adds_class:
            settings: Settings
        if program.defect is Defect.CLASS_ATTRIBUTE:
            sold = array("i")

        def __init__(self) -> None:
            self.sales: list[tuple[int, int]] = []
            self.customers = []
            self.notes = []
            self.latest = Table(indexes=["price"])
            self.checksum = 0
            if program.adds_class:  # an assignment would declare the attribute in all programs
                vars(self).update(settings=Settings())

        @command(atomic=False if program.defect is Defect.UNSTORABLE else None)
        def sell(self, item: int) -> int:
            self.notes.append(self.note(item))
            self.sales.append((item, price))
            self.customers.append(customer(item, 250))
            self.book(item)
            context.emit(price)
            return price

        @command
        def order(self, item: int) -> None:
            context.schedule(self.deliver, item, after=1)

        @command
        def deliver(self, item: int) -> None:
            self.sales.append((item, price))
            self.book(item)

        def book(self, item: int) -> None:
            """Add, change and delete rows. The checksum keeps a trace of overwritten rows."""
            counts = sorted(self.latest.count_by("price").items())
            seen = repr([counts, *self.latest.items()])
            self.checksum = zlib.crc32(seen.encode(), self.checksum)
            self.latest[item % 8] = {"price": price, "number": len(self.sales)}
            self.latest.pop(1 + len(self.sales) % 16, None)

        def convert_in_loop(self) -> None:
            """Do what the row migration of the version must do. Only the model runs this."""
            convert = getattr(self, f"convert_{context.version() - 1}")
            for key, row in self.latest.items():
                self.latest[key] = convert(key, row)

        @query
        def read(self) -> list[tuple[int, int]]:
            return list(self.sales)

        if program.auto_switch:

            @command
            def order_regularly(self, item: int) -> None:
                context.schedule(self.deliver, item, every=PERIOD_S, key="regular order")

        if program.can_quote:

            @command
            def quote(self) -> int:
                return price

    PROGRAMS[Till] = program
    return Till


@functools.cache
def _on_disk(program: Program, host: str) -> type[MethodMachine]:
    price = program.price
    numbers = range(1, program.migrations + 1)
    # A script that has succeeded on some hosts must not be edited, so only its function changes.
    is_edited = program.defect not in HOST_DEFECTS
    factors = [2 if is_edited and program.fails_at(number) else 1 for number in numbers]
    scripts = [
        f"UPDATE sales SET price = price + {factor} * surcharge({number})"
        for number, factor in zip(numbers, factors, strict=True)
    ]

    def surcharge(number: int) -> int | None:
        return None if program.fails_at(number) and not Host.current.passes(program, host) else 100

    class Receipts(SqliteMachine, **program.options):
        migrations = ("CREATE TABLE sales (id INTEGER PRIMARY KEY, item, price NOT NULL)", *scripts)

        def __init__(self) -> None:
            if program.defect is Defect.NO_START:
                raise ConfigError("a mistake in the program")
            super().__init__()

        @classmethod
        def define_functions(cls, functions: Any) -> None:
            super().define_functions(functions)
            functions.create_function("surcharge", 1, surcharge)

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


SHOPS = {"Till": _in_memory, "Receipts": _on_disk}
