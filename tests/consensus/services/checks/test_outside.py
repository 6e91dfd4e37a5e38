"""Data that commands keep outside the state get a warning, because a restart loses them."""

import collections
import dataclasses
import enum
import functools
import itertools
import logging
import os
import queue
import random
import re
import sqlite3
import subprocess
import sys
import threading
import types

import pytest

from consensus import MethodMachine, Node, command
from consensus.engines.local import LocalEngine
from consensus.services.checks import modules
from tests.logs import capture_logs
from tests.message_limits import WORDS_MAX

ORDERS = {"tea": []}
RATES = {"tea": 1}
UNUSED = []
NUMBERS = itertools.count()
LOG = logging.getLogger("shop")
total = 0


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Table:
    def __init__(self):
        self.rows = {}

    @functools.cached_property
    def width(self):
        return 1


@dataclasses.dataclass
class Order:
    number: int = dataclasses.field(default_factory=lambda: next(NUMBERS))


@dataclasses.dataclass
class Ticket:
    number: int = dataclasses.field(default_factory=itertools.count().__next__)


class Invoice:
    count = 0

    def __init__(self):
        Invoice.count += 1

    @classmethod
    def remember(cls):
        cls.last = 1


def count():
    global total
    total += 1


async def warnings_of(action, base=MethodMachine):
    """Return the problems and the other warnings after one call of a command."""

    class Shop(base):
        table, names, generator = Table(), collections.UserDict(), random.Random(1)
        lock, word, stock, sold = threading.Lock(), re.compile("a"), {}, []
        act = command(action)

    with capture_logs() as logs:
        async with Node(Shop(), LocalEngine()) as node:
            UNUSED.append(1)
            assert "failed" not in str((await node.propose(Shop.encode("act"))).result)
            problems = node.status().problems
    texts = [each["event"] for each in logs if each["log_level"] == "warning"]
    assert all(len(text.split()) <= WORDS_MAX for text in texts)
    return list(problems), [text for text in texts if text not in problems]


@pytest.mark.parametrize(
    ("action", "name"),
    [
        (lambda self: ORDERS["tea"].append("secret"), f"{__name__}.ORDERS"),
        (lambda self: count(), f"{__name__}.total"),
        (lambda self: Order().number, f"{__name__}.NUMBERS"),
        (lambda self: Ticket().number, "the default of Ticket.number"),
        (lambda self: bool(Invoice()), "Invoice.count"),
        (lambda self: Invoice.remember(), "Invoice.last"),
    ],
)
async def test_a_changed_variable_of_a_module_or_another_class_is_logged(action, name):
    problems, (warning,) = await warnings_of(action)
    assert warning.startswith(f"{name} has changed") and "secret" not in warning and not problems


async def test_a_computed_name_may_be_data_and_is_not_logged():
    class Accounts:
        pass

    def act(self):
        for name in "secret one", "secret two":
            setattr(Accounts, name, 1)

    problems, (warning,) = await warnings_of(act)
    assert "Accounts" in warning and "secret" not in warning and not problems


def change_through_a_variable(self):
    kind = type(self)
    kind.stock["tea"] = 1


def create_in_the_class(self):
    type(self).last = 1


@pytest.mark.parametrize(
    ("action", "name"),
    [
        (lambda self: self.table.rows.update(a=1), "table"),
        (lambda self: self.names.update(a=1), "names"),
        (lambda self: self.generator.random(), "generator"),
        (change_through_a_variable, "stock"),
        (create_in_the_class, "last"),
    ],
)
async def test_a_changed_class_attribute_that_is_not_stored_is_a_problem(action, name):
    (problem,), warnings = await warnings_of(action)
    assert problem.startswith(f"Shop.{name} has changed") and not warnings


class Converting(MethodMachine):
    def __init__(self):
        self.kept, self.index, self.forgotten = [], {}, []

    def dump_state(self):
        return [self.kept, ORDERS]

    def load_state(self, state):
        self.kept, self.index = state[0], dict.fromkeys(state[0])
        ORDERS.update(state[1])


async def test_a_changed_attribute_that_dump_state_omits_is_logged():
    def act(self):
        self.index[1] = None
        for items in self.kept, self.forgotten, ORDERS["tea"]:
            items.append(1)

    problems, (warning,) = await warnings_of(act, Converting)
    assert warning.startswith("Shop.forgotten has changed") and not problems


async def test_constants_and_stored_class_attributes_get_no_warning():
    def act(self):
        with self.lock:
            LOG.debug("sold")
            self.stock["tea"] = RATES["tea"] * self.table.width
            type(self).sold.append(Access.READ | Access.WRITE)
            return bool(self.word.match("a"))

    assert await warnings_of(act) == ([], [])


class CountingLogger(logging.Logger):
    records = 0

    def handle(self, record):
        self.records += 1


COUNTING_LOG = CountingLogger("shop")


async def test_what_a_logger_keeps_gets_no_warning():
    assert await warnings_of(lambda self: COUNTING_LOG.error("sold")) == ([], [])


JOBS = queue.Queue()


async def test_a_changed_object_of_a_library_gets_a_warning():
    assert await warnings_of(lambda self: JOBS.qsize()) == ([], [])
    problems, (warning,) = await warnings_of(lambda self: JOBS.put(1))
    assert warning.startswith(f"{__name__}.JOBS has changed") and not problems


async def test_a_stored_class_attribute_gets_a_warning_only_for_what_a_snapshot_misses():
    class Shop(MethodMachine):
        tables = {"a": Table()}  # noqa: RUF012

        @command
        def put(self, key: str):
            Shop.tables.setdefault(key, Table())
            Shop.tables["a"].rows[key] = 1

        @command
        def remove(self, key: str):
            del Shop.tables[key]

    with capture_logs() as logs:
        async with Node(Shop(), LocalEngine()) as node:
            await node.propose(Shop.encode("put", key="b"))
            assert "Shop.tables has changed" not in str(logs)
            await node.propose(Shop.encode("remove", key="b"))
            assert "Shop.tables has changed" in str(logs) and not node.status().problems


async def test_a_module_that_a_command_imports_is_watched_from_then_on(tmp_path, monkeypatch):
    (tmp_path / "late_orders.py").write_text("ORDERS = []")
    monkeypatch.syspath_prepend(tmp_path)

    class Shop(MethodMachine):
        @command
        def order(self):
            import late_orders

            late_orders.ORDERS.append(1)

    with capture_logs() as logs:
        async with Node(Shop(), LocalEngine()) as node:
            for _ in range(2):
                await node.propose(Shop.encode("order"))
    del sys.modules["late_orders"]
    assert "late_orders.ORDERS has changed" in str(logs)


@pytest.mark.parametrize("checking", [False, True])
async def test_modules_are_compared_for_a_sample_or_in_checking_mode_for_all(checking):
    program = types.ModuleType(f"{__name__}.program")
    program.first, program.later = [], []

    class Shop(MethodMachine):
        @command
        def add(self, name: str):
            getattr(program, name, []).append(1)

    with capture_logs() as logs:
        async with Node(Shop(), LocalEngine(), checking=checking) as node:
            for name in "first", *["none"] * 9, "later":
                await node.propose(Shop.encode("add", name=name))
    assert "program.first has changed" in str(logs)
    assert ("program.later has changed" in str(logs)) == checking


async def test_the_limit_of_a_picture_does_not_apply_to_what_commands_name(monkeypatch):
    monkeypatch.setattr(modules, "OBJECTS_MAX", 0)
    (problem,), (warning,) = await warnings_of(lambda self: count() or self.names.update(a=1))
    assert "Shop.names has changed" in problem and "total has changed" in warning


async def test_a_declaration_silences_one_warning_but_no_problem():
    class Declaring(Converting):
        __not_state__ = (f"{__name__}.JOBS", "Invoice.count", "Shop.forgotten", "Shop.names")

    def act(self):
        JOBS.put(Invoice())
        self.forgotten.append(count())
        self.names.update(a=1)

    (problem,), (warning,) = await warnings_of(act, Declaring)
    assert "Shop.names has changed" in problem
    assert warning.endswith(f'add "{__name__}.total" to Shop.__not_state__')
    with pytest.raises(TypeError, match="__not_state__ is a list of names"):
        type("Shop", (MethodMachine,), {"__not_state__": "shop.CACHE"})


async def test_an_sqlite_connection_gets_a_warning_although_it_is_callable():
    database = sqlite3.connect(":memory:", check_same_thread=False)
    database.execute("CREATE TABLE t (a)")
    insert = "INSERT INTO t VALUES (1)"
    _, (warning,) = await warnings_of(lambda self: database.execute(insert).rowcount)
    database.close()
    assert warning.startswith("database in ")


async def test_a_value_in_a_descriptor_gets_a_warning_unless_it_is_stored_as_a_field():
    class Outside:
        def __init__(self):
            self.values = {}

        def __get__(self, instance, owner):
            return self.values.get(id(instance), 0)

        def __set__(self, instance, value):
            self.values[id(instance)] = value

    class Account:
        balance = Outside()

    @dataclasses.dataclass
    class Card:
        balance: int = Outside()

    def act(self):
        Account().balance = Card().balance = 1

    _, warnings = await warnings_of(act)
    assert [each.split()[0] for each in warnings] == ["Account.balance"]


BEGINNERS_TEST = """
from consensus import MethodMachine, command

class Cart:
    lines = []

class Shop(MethodMachine):
    def __init__(self):
        self.cart = Cart()

    @command
    def add(self):
        self.cart.lines.append(1)

def test_add(replica_group):
    replica_group(Shop).proxy(Shop).add()
"""


@pytest.mark.slow
def test_pytest_shows_the_warning_once_and_passes(tmp_path):
    (tmp_path / "test_shop.py").write_text(BEGINNERS_TEST)
    pytest_command = [
        sys.executable,
        "-m",
        "pytest",
        "-p",
        "consensus.pytest_plugin",
        "-W",
        "error",
    ]
    variables = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "PYTEST_ADDOPTS": ""}
    output = subprocess.check_output(pytest_command, cwd=tmp_path, env=variables, text=True)
    assert "1 passed, 1 warning" in output
    assert "test_shop.py:15: RuntimeWarning: Cart.lines has changed" in output
