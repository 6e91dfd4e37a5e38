"""Commands whose results have changed between releases. Every release from 0.3 on imports this.

The samples contain calls of these commands, so run the generator after changing one.
"""

import dataclasses
import enum
import sqlite3
import typing
from collections import defaultdict
from fractions import Fraction
from types import FunctionType
from zoneinfo import ZoneInfoNotFoundError

import pydantic

from consensus import MethodMachine, Table, command, context, query
from statemachines import Queue
from statemachines.sqlite import Database
from tests.upgrade.replays import parts

SCRIPT = []
"""The calls in order: the name of a command, and the first and last minor release that log it."""


def probe(first=3, last=99, atomic=False):
    """Declare a command that the generator calls. It must return a string, or fail."""

    def declare(function):
        SCRIPT.append((function.__name__, first, last))
        return command(atomic=atomic)(function)

    return declare


class Suit(enum.Enum):
    HEARTS = 1


class Floor(enum.Enum):
    FIRST = 1


@dataclasses.dataclass
class Route:
    start: list
    end: list


@dataclasses.dataclass
class Gerät:
    room: str


class Declined(Exception):
    __slots__ = ("code",)


class Tags(pydantic.RootModel[list[str]]):
    _uses: int = 0


class Contact(pydantic.BaseModel):
    address: str = pydantic.Field("", deprecated="use email")
    email: str = ""


class Forgetful:
    """``deepcopy`` changes it, and a snapshot does not."""

    def __init__(self, content):
        self.content = content

    def __deepcopy__(self, copies):
        return Forgetful("lost")


@dataclasses.dataclass(eq=False)
class Player:
    team: typing.Any = None


def _alias():
    @dataclasses.dataclass
    class Cash:
        cents: int

    return typing.NewType("Payment", Cash), lambda: Cash(1)


Payment, new_payment = _alias()


@dataclasses.dataclass(init=False)
class Compiled:
    """It counts as compiled, because the file of its constructor has an extension's suffix."""

    size: int

    def _initialize(self):
        self.size = 1

    __init__ = FunctionType(_initialize.__code__, {"__name__": __name__, "__file__": "rows.so"})


class Probes(MethodMachine):
    compiled: Table[int, Compiled]

    def __init__(self):
        self.rows, self.goods, self.pairs = Table(), Table(), Table()
        self.by_enum, self.compiled = Table(), Table()
        self.devices = Table(indexes=["room"]) if hasattr(Table, "where") else Table()
        self.kept = self.team = None

    @probe()
    def fill(self):
        stops = ["Bern"]
        self.rows["route"] = Route(stops, stops)
        self.rows["error"] = error = Declined()
        error.code = 5
        self.rows["contact"] = Contact()
        self.goods[1] = {"colours": ["red"], "size": ("S", "M"), "price": 4}
        self.goods[2] = {"colours": ["tan"], "size": ("L", "XL"), "price": 6}
        self.pairs["a", 1] = "a"
        self.compiled[1] = Compiled()
        self.kept = Forgetful("kept")
        return "filled"

    @command
    def half_done(self):
        self.rows["half"] = "kept"
        raise KeyError

    SCRIPT.append(("half_done", 3, 99))

    @probe()
    def after_half_done(self):
        return self.rows.pop("half", "undone")

    @probe()
    def shared_list(self):
        return str(self.rows["route"].start is self.rows["route"].end)

    @probe()
    def order_of_fields(self):
        return str([*vars(self.rows["route"])])

    @probe()
    def slot_of_exception(self):
        return str(getattr(self.rows["error"], "code", None))

    @probe()
    def order_of_descriptors(self):
        return str([*vars(self.rows["contact"])])

    @probe()
    def equal_enums(self):
        self.by_enum[Suit.HEARTS] = self.by_enum[Floor.FIRST] = ""
        return str(len(self.by_enum))

    @probe()
    def limit_of_other_type(self):
        return str([*self.goods.range("a", "z")])

    @probe()
    def limit_with_none(self):
        return str([*self.pairs.range(("a", None), ("b", None))])

    @probe()
    def store_tables(self):
        self.rows["tables"] = defaultdict(Table)
        return "stored"

    @probe()
    def store_class_of_module(self):
        self.rows["part"] = parts.Part(1)
        return "stored"

    @probe()
    def store_aliased_class(self):
        self.rows["payment"] = new_payment()
        return "stored"

    @probe()
    def store_root_model(self):
        self.rows["tags"] = Tags([])
        return "stored"

    @probe()
    def store_fraction(self):
        self.rows["fraction"] = Fraction(2, 3)
        return "stored"

    @probe(last=4)
    def missing_zone(self):
        """Fail like ``ZoneInfo`` on a host that is missing a zone which other hosts have."""
        raise ZoneInfoNotFoundError("No time zone found with key Europe/Zurich")

    @probe()
    def timer_unless_pending(self):
        context.schedule_unless_pending(self.label, {}, key="label", after=10**9)
        return "scheduled"

    @probe()
    def timer_with_wrong_type(self):
        context.schedule(self.label, "no dictionary", after=10**9)
        return "scheduled"

    @query
    def dict(self):
        return {}

    @command
    def label(self, labels: dict):  # the method above hides the built-in class
        pass

    @probe()
    def new_uuid7(self):
        return str(context.uuid7())

    @probe()
    def call_metadata(self):
        return str(context.metadata())

    @probe(first=7)
    def element_of_list(self):
        return str([*self.goods.where(colours="red")])

    @probe(first=7)
    def item_of_tuple(self):
        return str([*self.goods.where(size="S")])

    @probe(first=7)
    def lookup_operator(self):
        return str([*self.goods.where(price__lt=5)])

    @probe(first=7)
    def field_of_compiled_class(self):
        return str([*self.compiled.where(weight=5)])

    @probe(first=7)
    def reversed_view(self):
        return str([*reversed(self.goods.order_by("price").keys())])

    @probe(first=7)
    def page_cursor(self):
        return self.goods.order_by("price").page(1)[1]

    @probe(first=7)
    def change_all_indexed_rows(self):
        self.devices.update({1: Gerät("attic"), 2: Gerät("cellar")})
        return "stored"

    @probe(first=9)
    def form_team(self):
        self.team = {player := Player()}
        player.team = self.team
        return "formed"

    @probe(atomic=True)
    def undo(self):
        raise ValueError("undone")

    @probe()
    def object_after_undo(self):
        return self.kept.content

    @probe(first=9)
    def set_after_undo(self):
        return str([player.team is self.team for player in self.team])

    @query
    def state(self):
        tables = self.rows, self.by_enum, self.devices
        return str([[*map(str, table)] for table in tables] + [self.kept.content])


class SqlProbes(Database):
    @command
    def unreadable_returning(self):
        self.db.execute("CREATE TABLE numbers (number UNIQUE)")
        try:
            list(self.db.execute("INSERT INTO numbers VALUES (1) RETURNING CAST(x'ff' AS TEXT)"))
        except sqlite3.OperationalError:
            return str(self.db.execute("SELECT count(*) FROM numbers").fetchall()[0][0])
        return "readable"

    @command
    def refused_pragma(self):
        try:
            self.db.execute("PRAGMA cache_size = 1")
        except sqlite3.Error as error:
            return str(error)
        return "accepted"


def new_machines():
    return {"Probes": Probes(), "SqlProbes": SqlProbes(), "Queue": Queue()}


def states(ask):
    """Return what the machines have stored. ``ask(machine, query, *arguments)`` runs a query."""
    has_list = hasattr(Queue, "list_items")
    failed = ask("Queue", "list_items", "failed") if has_list else []
    return {
        "tables": ask("Probes", "state"),
        "rows_after_or_fail": str(ask("SqlProbes", "query", "SELECT * FROM numbers ORDER BY 1")),
        "has_last_failure": any(each.get("last_failure") for each in failed),
    }
