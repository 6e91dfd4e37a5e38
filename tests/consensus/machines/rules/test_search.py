"""The search finds the usual forms of each mistake, and none in programs that follow the rules."""

import importlib
import py_compile
import re
import sys
from pathlib import Path

import pytest

from consensus.machines.rules.search import mistakes_of

HEADER = """
import collections, dataclasses, functools, itertools, logging, random, secrets, time, types, uuid
from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from time import time as now
import attrs, prometheus_client, pydantic
from consensus import MethodMachine, Table, command, context, query
from statemachines.sqlite import SqliteMachine

log = logging.getLogger("shop")
utc_now = functools.partial(datetime.now, UTC)
IDS, SEEN, CACHE, NESTED, total = itertools.count(), [], {}, {"a": []}, 0
GENERATOR, CONFIG, COLOURS = random.Random(1), types.SimpleNamespace(n=1), {"red", "blue"}
SOLD = prometheus_client.Gauge("sold", "Items", registry=None)
@dataclass
class Order:
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    tags: set[str] = field(default_factory=set)
    @classmethod
    def new(cls): return cls()
@dataclass
class Stamp:
    at: datetime = field(default_factory=lambda: datetime.now(UTC))
@dataclass
class Post:
    at: float | None = None
    def __post_init__(self):
        if self.at is None: self.at = time.time()
@attrs.define
class Mark: _at: float = attrs.Factory(time.time)
class Model(pydantic.BaseModel): at: datetime = pydantic.Field(default_factory=utc_now)
class Outer(pydantic.BaseModel): inner: Model = pydantic.Field(default_factory=Model)
class Valid(pydantic.BaseModel):
    at: float
    @pydantic.field_validator("at")
    @classmethod
    def fill(cls, at): return at or time.time()
@dataclass
class Lease:
    until: float
    @property
    def left(self): return self.until - time.time()
class Invoice: count = 0
def at_or_now(at=None): return at or datetime.now(UTC)
def jitter(_): return random.random()
def tidy(machine): machine.names.sort()
def counter():
    count = 0
    def step():
        nonlocal count
        count += 1
    return step
step = counter()
HANDLERS = {"a": jitter}

class Base(MethodMachine):
    __not_state__ = [f"{__name__}.CACHE", "Machine.memo"]
    sold = []
    def __init__(self):
        self.names, self.free, self.rows, self.reads, self.memo = [], set(), Table(), 0, {}
        self.orders: dict[str, Order] = {}
        self.groups: dict[str, set[str]] = {}
        self.index = collections.defaultdict(set)
    def stamp(self): return time.time()
    @command
    def enter(self, name): self.names.append(name)
    def drop(self, key):
        order, gone = self.orders.pop(key), []
        gone.append(order); order.lines.append(0); self.drop(order.id)
    def find(self, key, create=False):
        if create: self.orders[key] = None
    @query
    def status(self): return time.time()

class Machine(Base):
"""
WRONG_COMMANDS = {
    "uuid4()": ["uuid.uuid4()", "Order()", "Order(tags=set())", "Order.new()"],
    "time()": [
        *("time.time()", "now()", "import time as clock; clock.time()", "Post()", "Mark()"),
        *("Valid(at=0)", "Lease(0).left", "self.stamp()", "super().stamp()"),
        *("y = self.stamp(); log.info(y)", "y = now(); log.info(y); self.reads = y - 1"),
    ],
    "now()": ["datetime.now(UTC)", "utc_now()", "Stamp()", "Model()", "Outer()", "at_or_now()"],
    "today()": ["date.today()", "x = x or date.today()"],
    "strftime()": ["time.strftime('%s')"],
    "Random()": ["random.Random().random()"],
    "random()": ["sorted(x, key=jitter)", "HANDLERS[x](1)", "GENERATOR.random()"],
    "choice()": ["random.choice(x)", "secrets.choice(x)"],
    "token_hex()": ["secrets.token_hex()"],
    "set order": [
        *("self.free.pop()", "return list(self.free)", "next(iter(self.free))", "','.join(set(x))"),
        *("self.names.extend(self.free - {x})", "self.names = [it for it in self.groups[x]]"),
        *("for it in self.index[x]: context.emit(it)", "for it in COLOURS: self.orders[it] = 1"),
        *("a, b = self.free", "return list(self.orders[x].tags)[0]", "return f'{self.free}'"),
        *("left = self.orders.keys() - x; return [*left]", "y = list(self.free); return y[0]"),
        *("context.random().choice(list(self.free))", "self.names += self.free"),
        *("y = []; y.extend(self.free); return y", "for it in set(x): self.enter(it)"),
        "for it in self.free: self.orders[it].id = context.uuid4()",
        "for it in self.free: self.rows[it] = context.uuid7()",
        "for it in self.free: self.rows[it] = len(self.rows)",
        "for it in self.free: x += 1; self.rows[it] = x",
        "for it in self.free: self.rows[x] = it",
        "for n, it in enumerate(self.free): self.rows[it] = n",
        "for it in self.free: x.lines.append(it)",
        "for it in self.free: order = self.orders[x]; order.lines.append(it)",
        "for it in self.free: order = self.orders[it[0]]; order.lines.append(it)",
        "for it in self.free: order = self.orders.setdefault(it, x); order.lines.append(it)",
        "for it in self.free: self.rows[it[0]] = it",
        "for it in self.free: self.rows[f'{it:.1}'] = it",
        "for it in self.free:\n            if it in x: self.rows[0] = 1"
        "\n            else: self.rows[0] = 2",
        "for it in self.free: self.rows[it] = x; break",
        "y = itertools.count()\n        for it in self.free: self.rows[it] = next(y)",
        "y = context.random()\n        for it in self.free: self.rows[it] = y.randrange(9)",
        "for it in self.free: self.rows[it] = x.pop()",
        "for it in self.free:\n            if len(self.rows) < 5: self.rows[it] = 0",
        "for it in self.free:\n            if x: self.rows[it] = 0; x -= 1",
        "for it in self.free:\n            if it not in self.orders: self.orders[it] = 0",
        "return None if len(self.free) == 1 else self.free.pop()",
        "if len(self.free) == 1 or x: self.free.pop()",
    ],
    "outside variable": [
        *("next(IDS)", "SEEN.append(x)", "NESTED['a'].append(x)", "NESTED[x] = 1", "step()"),
        *("global total; total += 1", "Invoice.count += 1", "CONFIG.n = x", "y = SEEN; y.pop()"),
    ],
}
WRONG_QUERIES = [
    *("self.last = x", "for key, it in self.orders.items(): it.id = 1"),
    *("self.reads += 1", "self.names.sort()", "y = self.names; y.sort()", "del self.orders[x]"),
    *("return self.orders.setdefault(x, 1)", "self.orders[x].tags.add(1)", "self.rows[x] = 1"),
    *("for it in self.orders.values(): it.id = 1", "tidy(self)", "self.orders.get(x).id = 1"),
    "y = [it for it in self.orders.values() if it.tags]\n        for it in y: it.id = 1",
    "for it in sorted(self.orders.values(), key=x)[:5]: it.tags.clear()",
    "for key, it in list(self.orders.items()): it.id = 1",
]
DISCARDED = [
    *("self.rows[x].id = 1", "del self.rows[x]['id']", "self.rows[x].pop('id')"),
    *("for it in self.rows.values(): it.id = 1", "y = self.rows.where(id=x); y[x].tags.clear()"),
    "y = self.rows.order_by(x)\n        for key, it in y.items():\n            if x: del it['id']",
]
RIGHT_COMMANDS = [
    *("Order(context.uuid4())", "Order(**x)", "Post(x)", "Mark(at=x)", "at_or_now(context.now())"),
    *("random.Random(x).random()", "context.random().choice(x)", "time.strftime('%Y', x)"),
    *("log.info('%s', time.time())", "time.perf_counter()", "x.status", "isinstance(x, Order)"),
    *("time = x; time.time()", "time.time()  # raftyard: allow", "max(\n1, now())#raftyard:allow"),
    *("sorted(self.free)", "min(self.free)", "sum(it for it in self.free)", "(y,) = self.free"),
    *("for it in list(self.free): self.free.discard(it)", "y = list(self.free); y.sort(); y[0]"),
    *("for it in self.free: self.orders[it].tags.add(x)", "return {it for it in self.free}"),
    *("while self.free: del self.orders[self.free.pop()]", "raise ValueError(f'{self.free}')"),
    *("CACHE[x] = 1", "SOLD.set(1)", "SOLD.clear()", "Machine.sold.append(x)", "total = 1"),
    *("y = list(SEEN); y.append(1)", "SEEN = []; SEEN.append(1)", "next(iter(SEEN))"),
    *("began = now(); took = round(now() - began); log.info('%s', took)", "at_or_now(**x)"),
    *("began = time.monotonic(); x.observe(time.monotonic() - began)", "assert x, f'{COLOURS}'"),
    *("y = []; y.extend(self.free); return sorted(y)", "for it in self.free: self.drop(it)"),
    "match x:\n            case {**SEEN}: SEEN.pop(1)",
    "for it in self.free: self.rows[it, x] = context.now()",
    "for it in self.free: order = self.orders[it]; order.lines.append(x)",
    "for it in self.free:\n            if it in self.orders: self.orders[it] = x",
    "for it in self.free: order = self.orders.get(it); order.lines.append((it, x))",
    "for it in self.free: order = self.orders[it[0]]; order.lines.append((order.id, x))",
    "for it in self.free:\n            if it not in self.rows: self.rows[it] = [it]",
    "for it in self.free: self.rows[it.lower()] = x",
    "for it in self.free:\n            if it in self.names: self.rows[x] = 'hidden'",
    "for it in self.free: self.rows[f'{x}:{it}'] = [it]",
    "for it in self.free: self.rows[x + '/' + str(it)] = [it]",
    "for it in self.free: self.rows[it, x] = True; self.groups[x].add(it)",
    "for it in self.free: order = self.rows.setdefault(it, x); order.lines.append(it)",
    "if x and len(self.free) == 1: self.free.pop()",
    "return next(iter(self.free)) if len(self.free) == 1 else None",
]
RIGHT_QUERIES = [
    *("time.time()", "list(self.free)", "y = self.names[:]; y.sort()", "self.memo[x] = 1"),
    *("y = self.names; y = list(y); y.sort()", "y = self.reads; y += 1", "self.find(x)"),
    *("y = dict(self.orders); y.pop(x)", "y = []; y.extend(self.names)"),
    *("y = self.rows[x]; y.id = 1", "return self.rows[x].pop('id')"),
    *("for it in list(self.rows.values()): it.id = 1", "y = self.rows.page(5)[0]; y[x].id = 1"),
    "for it in self.rows.values(): it.id = 1; x.append(it)",
    "for it in self.rows.where(id=x).values(): it.id = 1\n        return it",
    "y, after = self.rows.page(5)\n        for it in y.values(): it.id = 1",
    "for it in [dataclasses.replace(it) for it in self.orders.values()]: it.id = 1",
    "for it in self.orders.values(): it = dataclasses.replace(it); it.id = 1",
    "for it in list(self.groups[x].values()): it.id = 1",
    "for it in self.names: pass\n        for it in x: it.id = 1",
]
_, *PROGRAMS = re.split(r"(?m)^# -- ", Path(__file__).with_name("programs.txt").read_text())


@pytest.fixture
def load(tmp_path, monkeypatch):
    """Return a function that imports a source, and returns the mistakes of its ``Machine``."""

    def load(source, has_source=True):
        (path := tmp_path / "rules_program.py").write_text(source)
        if not has_source:
            py_compile.compile(path, path.with_suffix(".pyc"))
            path.unlink()
        return mistakes_of(importlib.import_module(path.stem).Machine()._raftyard_adapter)

    monkeypatch.syspath_prepend(tmp_path)
    yield load
    sys.modules.pop("rules_program", None)


def with_method(mark, body):
    return f"{HEADER}    @{mark}\n    def act(self, x):\n        {body}\n"


@pytest.mark.parametrize(
    ("mark", "body", "kinds"),
    [
        *(("command", it, [kind]) for kind, bodies in WRONG_COMMANDS.items() for it in bodies),
        *(("query", it, ["change in query"]) for it in WRONG_QUERIES),
        *(("query", it, ["discarded change"]) for it in DISCARDED),
        *(("command", it, []) for it in RIGHT_COMMANDS + DISCARDED),
        *(("query", it, []) for it in RIGHT_QUERIES),
    ],
)
def test_a_form_is_found_only_if_it_is_a_mistake(load, mark, body, kinds):
    assert [each.kind for each in load(with_method(mark, body))] == kinds


def test_a_mistake_has_its_file_line_and_replacement(load):
    (mistake,) = load(source := with_method("command", "Order()"))
    assert (Path(mistake.file).name, mistake.line) == ("rules_program.py", source.count("\n"))
    assert mistake.text.startswith("Machine.act calls uuid4() for the default of Order.id")
    assert "context.uuid4()" in mistake.remedy


def test_a_query_that_fills_a_cache_is_told_where_to_keep_it(load):
    """With only the comment, the members would stop because their caches differ."""
    (mistake,) = load(with_method("query", "self.rows[x] = 1"))
    assert "functools.cached_property" in mistake.remedy


def test_the_decorator_of_a_command_is_searched(load):
    decorator = """
    def audited(method):
        @functools.wraps(method)
        def wrapper(self, x):
            self.names.append(time.time())
            return method(self, x)
        return wrapper
    @command
    @audited
    def act(self, x): pass
    """
    assert [each.kind for each in load(HEADER + decorator)] == ["time()"]


def test_a_database_has_no_place_for_an_attribute_that_changes(load):
    source = with_method("command", "self.names.append(x)").replace(
        "class Machine(Base):",
        "class Machine(SqliteMachine):\n"
        "    def __init__(self): super().__init__(); self.names = []",
    )
    (mistake,) = load(source)
    assert "changes Machine.names" in mistake.text and "in a table" in mistake.remedy


def test_without_source_the_mistakes_are_unknown(load):
    assert load(with_method("command", "time.time()"), has_source=False) is None


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda text: text.partition("\n")[0])
def test_a_program_that_follows_the_rules_has_no_mistake(load, program):
    header = Path(__file__).with_name("programs.txt").read_text().partition("\n# -- ")[0]
    assert load(f"{header}\n# {program}") == []
