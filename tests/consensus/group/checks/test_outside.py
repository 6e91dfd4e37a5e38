"""Data that commands keep outside the state get a warning, because a restart loses them."""

import collections
import dataclasses
import enum
import functools
import itertools
import logging
import random
import re
import threading

import pytest
from structlog.testing import capture_logs

from consensus import MethodMachine, Node, command
from consensus.engines.local import LocalEngine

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
    return list(problems), [text for text in texts if text not in problems]


@pytest.mark.parametrize(
    ("action", "name"),
    [
        (lambda self: ORDERS["tea"].append("secret"), f"{__name__}.ORDERS"),
        (lambda self: count(), f"{__name__}.total"),
        (lambda self: Order().number, f"{__name__}.NUMBERS"),
        (lambda self: Ticket().number, "the default of Ticket.number"),
        (lambda self: bool(Invoice()), "Invoice.count"),
    ],
)
async def test_a_changed_variable_of_a_module_or_another_class_is_logged(action, name):
    problems, (warning,) = await warnings_of(action)
    assert warning.startswith(f"{name} has changed") and "secret" not in warning and not problems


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
