"""The checking mode names the call that breaks a rule."""

import collections
import dataclasses
import datetime
import email.utils
import functools
import gzip
import itertools
import logging
import random
import sys
import time
import uuid
from functools import partial

import attrs
import pydantic
import pytest

from consensus import MethodMachine, Node, Refused, command, context, proxy, query
from consensus.engines.local import LocalEngine
from consensus.group.checks.clocks import watch_calls
from statemachines import Locks


class Invoice(pydantic.BaseModel):
    day: datetime.date = pydantic.Field(default_factory=datetime.date.today)


class Folder(pydantic.BaseModel):
    invoices: list[Invoice]


class Draft(pydantic.BaseModel):
    _day: datetime.date = pydantic.PrivateAttr(default_factory=datetime.date.today)


@dataclasses.dataclass
class Line:
    day: datetime.date = dataclasses.field(default_factory=datetime.date.today)


@pydantic.dataclasses.dataclass
class CheckedLine:
    day: datetime.date = pydantic.Field(default_factory=datetime.date.today)


class Bill(pydantic.BaseModel):
    lines: list[Line] = []
    first: Line = Line(datetime.date.min)


NOW = partial(datetime.datetime.now, datetime.UTC)


@dataclasses.dataclass
class Stamp:
    at: datetime.datetime = dataclasses.field(default_factory=NOW)
    epoch: str = dataclasses.field(default_factory=partial(time.ctime, 0))


@attrs.define
class Mark:
    _at: datetime.datetime = attrs.Factory(NOW)


DAY = datetime.date(2020, 1, 1)
EARLIER = Invoice()
READERS = [
    ("monotonic", lambda: time.monotonic()),
    ("perf_counter_ns", lambda: time.perf_counter_ns()),
    ("strftime", lambda: time.strftime("%Y")),
    ("gmtime", lambda: time.gmtime()),
    ("localtime", lambda: time.localtime()),
    ("ctime", lambda: time.ctime()),
    ("formatdate", lambda: email.utils.formatdate()),
    ("compress", lambda: gzip.compress(b"", mtime=None)),
    ("today", lambda: Invoice()),
    ("today", lambda: Invoice.model_validate_json("{}")),
    ("today", lambda: Folder(invoices=[{}])),
    ("today", lambda: pydantic.TypeAdapter(list[Invoice]).validate_python([{}])),
    ("today", lambda: Draft()),
    ("today", lambda: Bill(lines=[{}])),
    ("today", lambda: Bill.model_validate_json('{"lines": [{}]}')),
    ("today", lambda: CheckedLine()),
    ("now", lambda: Stamp()),
    ("now", lambda: Mark()),
]
CONVERTERS = [
    lambda: time.strftime("%Y", time.gmtime(0)),
    lambda: time.ctime(*[0]),
    lambda: email.utils.formatdate(0),
    lambda: gzip.compress(b"", mtime=0),
    lambda: Invoice(day=DAY),
    lambda: Folder(invoices=[EARLIER]),
    lambda: Folder(invoices=iter([EARLIER])),
    lambda: Invoice.model_validate(EARLIER),
    lambda: EARLIER.model_copy(),
    lambda: Bill(),
    lambda: Bill(lines=[{"day": DAY}]),
    lambda: Bill(lines=[Line(DAY)]),
    lambda: Bill.model_validate_json('{"lines": [{"day": "2020-01-01"}]}'),
    lambda: (CheckedLine(DAY), CheckedLine(day=DAY)),
    lambda: (Stamp(DAY), Mark(DAY)),
    lambda: DAY or NOW(),
]
NUMBERS = itertools.count()
SOURCES = {
    "time": lambda: int(time.time() / 1e6),
    "now": lambda: datetime.datetime.now().year,
    "today": lambda: datetime.date.today().year,
    "uuid4": lambda: uuid.uuid4().version,
    "choice": lambda: random.choice([1]),
    "global": lambda: next(NUMBERS),
    "context": lambda: (context.uuid4(), context.now(), context.random().choice(range(99))),
    "logging": lambda: logging.getLogger("shop").error("it reads the clock"),
    "seeded": lambda: random.Random(1).choice(range(99)),
}


class Orders(MethodMachine):
    def __init__(self):
        self.orders = collections.defaultdict(list)

    @command
    def add(self, source):
        self.orders["a"].append(SOURCES[source]())
        context.emit(source)
        return len(self.orders["a"])

    @command
    def read(self, number):
        READERS[number][1]()

    @command
    def convert(self, number):
        CONVERTERS[number]()

    @command
    def number(self):
        return next(NUMBERS)

    @command
    def refuse(self, change):
        self.orders.update(change)
        raise Refused("no")

    @command(atomic=True)
    def attempt(self):
        self.refuse({"b": []})

    @query
    def look(self, name):
        return self.orders[name]


@pytest.fixture
async def node():
    async with Node(Orders(), LocalEngine(), checking=True) as node:
        yield node


@pytest.mark.parametrize("source", ["time", "now", "today", "uuid4", "choice"])
async def test_a_clock_or_random_number_is_named_with_its_line(node, source):
    expected = rf"Orders.add\(source='{source}'\) at index 1 .* {source}\(\) at .*test_checking.py:"
    with pytest.raises(AssertionError, match=expected):
        await proxy(node, Orders).add.aio(source)
    assert node.status().problems[0].startswith("Orders.add at index 1 is not deterministic")


@pytest.mark.parametrize("number", range(len(READERS)))
async def test_each_reader_of_a_clock_is_named_with_its_line(node, number):
    name, reader = READERS[number]
    place = f"test_checking.py:{reader.__code__.co_firstlineno};"
    with pytest.raises(AssertionError, match=rf"it called {name}\(\) at .*{place}"):
        await proxy(node, Orders).read.aio(number)


async def test_a_time_that_is_given_is_no_mistake(node):
    for number in range(len(CONVERTERS)):
        await proxy(node, Orders).convert.aio(number)
    assert not node.status().problems


@pytest.mark.parametrize(
    ("method", "arguments", "message"),
    [
        ("add", ["global"], "different values in orders"),
        ("number", [], "different results"),
        ("look", ["unknown"], "is a query, but changed orders"),
    ],
)
async def test_other_mistakes_name_the_call_and_the_attribute(node, method, arguments, message):
    with pytest.raises(AssertionError, match=f"Orders.{method}.*{message}"):
        await getattr(proxy(node, Orders), method).aio(*arguments)


async def test_correct_calls_pass_and_apply_once(node):
    orders = proxy(node, Orders)
    assert [await orders.add.aio(each) for each in ("context", "logging", "seeded")] == [1, 2, 3]
    for refused in orders.refuse.aio({}), orders.attempt.aio():
        with pytest.raises(Refused):
            await refused
    assert len(await orders.look.aio("a")) == len(node.group.events("", 0, 10)) == 3
    assert not node.status().problems


async def test_a_machine_with_its_own_apply_and_snapshot_passes():
    async with Node(Locks(), LocalEngine(), checking=True) as node:
        for owner in "ab":
            await proxy(node, Locks).acquire.aio("disk", owner, ttl_ms=10_000)
        assert not node.status().problems


class Sums(MethodMachine):
    @command
    def total(self, numbers: list[int]) -> int:
        return sum(numbers)


async def test_an_argument_that_cannot_be_printed_is_applied():
    async with Node(Sums(), LocalEngine(), checking=True) as node:
        assert await proxy(node, Sums).total.aio([10**5000, 1, -(10**5000)]) == 1


shop_log = logging.getLogger("shop")


@functools.cache
def warn_once():
    shop_log.warning("deprecated")


class Talker(MethodMachine):
    @command
    def sell(self):
        warn_once()
        for item in "tea", "milk":
            shop_log.warning("sold %s", item)
        raise ValueError


async def test_two_runs_of_a_command_log_each_line_once(caplog):
    async with Node(Talker(), LocalEngine(), checking=True) as node:
        for _ in range(2):
            with pytest.raises(ValueError):
                await proxy(node, Talker).sell.aio()
    own = [record.message for record in caplog.records if record.name == "shop"]
    assert own == ["deprecated", *["sold tea", "sold milk"] * 2]
    assert caplog.text.count("a command raised an exception") == 2


def test_a_clock_in_a_filter_of_logging_is_no_mistake():
    logger, times = logging.Logger("shop"), []
    logger.addFilter(lambda record: times.append(time.time()))
    with watch_calls(Orders) as mistakes:
        logger.error("sold")
        assert times and not mistakes
        logger.error("sold at %s", time.time())
    assert len(mistakes) == 1


def test_a_call_that_matches_twice_is_one_mistake():
    class Tickets(MethodMachine):
        def new(self):
            return uuid.uuid4()

    with watch_calls(Tickets) as mistakes:
        Tickets().new()
    assert len(mistakes) == 1 and "uuid4()" in mistakes[0]


@pytest.fixture
def without_coverage():
    tracer = sys.gettrace()
    sys.settrace(None)
    yield
    sys.settrace(tracer)


def test_a_partial_of_a_clock_is_found_where_it_is_used(without_coverage):
    def year(given=None):
        return given or NOW().year

    with watch_calls(Orders) as mistakes:
        year(2020)
        assert not mistakes
        year()
    assert len(mistakes) == 1
    assert f"now() at {__file__}:{year.__code__.co_firstlineno + 1};" in mistakes[0]
    assert sys.gettrace() is None
