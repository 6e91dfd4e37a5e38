"""The guide's shop on three members, with a secret, its releases, a client and an operator."""

import contextlib
import importlib.util
import itertools
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from click.testing import CliRunner

from consensus import ConsensusError, SyncClient, proxy, with_options
from consensus.cli import main
from consensus.machines.source import sources
from consensus.testing import ReplicaGroup
from tests.waiting import wait_until_sync

POLL_S = 0.2
WAIT_S = 60
TIMING = {"election_timeout_ms": 1000, "heartbeat_interval_ms": 100}

SECRET = "a secret of the drills"
SOURCE_LABEL = "source_label(__name__)"

_GUIDE = (Path(__file__).resolve().parents[2] / "examples/shop/shop.py").read_text()
_INIT = "def __init__(self) -> None:"
_LONGER_INIT = f"{_INIT}\n        self.items = []; self.total = 0"
IN_MEMORY = f"""
import collections, datetime as dates, threading, time, zoneinfo
from consensus import *

PRICE = 1
{_GUIDE.replace(_INIT, _LONGER_INIT)}
    @command
    def add(self, item: str) -> None:
        self.items.append(item)
        self.total += PRICE
        self.place("ada", [])  # its timer stays pending
        context.emit(item)

    @command
    def sell(self) -> UUID:
        line = Line(item="tea", count=1)
        self.restock(line)
        self.pay(order_id := self.place("grace", [line]))
        return order_id

    @query
    def sold(self) -> list:
        return list(self.orders.where(customer="grace").order_by("placed"))

    @query
    def read(self) -> list:
        return self.items

    @query
    def revenue(self):
        return self.total
"""
ON_DISK = """
from consensus import *
from statemachines import Database

class Shop(Database, label=source_label(__name__)):
    migrations = ["CREATE TABLE sales (id INTEGER PRIMARY KEY)", "CREATE TABLE items (name)"]

    @command
    def add(self, item: str) -> None:
        self.db.execute("INSERT INTO items (name) VALUES (?)", [item])

    @command
    def sell(self) -> int:
        return self.db.execute("INSERT INTO sales DEFAULT VALUES").lastrowid

    @query
    def sold(self) -> list:
        return [number for (number,) in self.db.execute("SELECT id FROM sales")]

    @query
    def read(self) -> list:
        return [name for (name,) in self.db.execute("SELECT name FROM items ORDER BY rowid")]
"""
_numbers = itertools.count()


def adding(text):
    """Return the change that puts these lines into the class."""
    return "    @query\n", f"    {text.strip()}\n\n    @query\n"


def with_arguments(text):
    """Return the change that adds class arguments."""
    return "Shop(MethodMachine", f"Shop(MethodMachine, {text}"


class Customer:
    """A client that keeps calling, and notes each acknowledged sale in ``sold``."""

    def __init__(self, endpoints, machine, sold):
        self._client = SyncClient(endpoints, secret=SECRET)
        self._stopping = threading.Event()
        self._threads = ThreadPoolExecutor(1)
        shop = proxy(self._client, machine, timeout_s=WAIT_S)
        self._calls = self._threads.submit(self._buy, shop, sold)

    def _buy(self, shop, sold):
        while not self._stopping.wait(POLL_S):
            with contextlib.suppress(ConsensusError):  # the drill has caused a problem
                sold.append(shop.sell())

    def leave(self, waits=True):
        """With ``waits``, the call that is under way gets its result."""
        self._stopping.set()
        if not waits:
            self._client.close()
        self._threads.shutdown()
        self._client.close()
        self._calls.result()


class Drill:
    """The three steps of a drill are ``found``, ``advice`` and ``ends_well``."""

    def __init__(self, directory, monkeypatch, cleanup):
        self.directory = directory
        self.acknowledged = []
        self._sold = []
        self._customer = None
        self._monkeypatch = monkeypatch
        self._cleanup = cleanup

    def release(self, *changes, source=IN_MEMORY):
        """Import the shop with replacements of its text, and return the module."""
        for old, new in changes:
            assert old in source
            source = source.replace(old, new, 1)
        path = self.directory / f"drilled_shop_{next(_numbers)}.py"
        path.write_text(source)
        spec = importlib.util.spec_from_file_location(path.stem, path)
        module = importlib.util.module_from_spec(spec)
        self._monkeypatch.setitem(sys.modules, path.stem, module)
        spec.loader.exec_module(module)
        return module

    def under_label(self, *changes, **options):
        """Return a release that has the group's label, although its code may differ."""
        sources._FILES.pop(self.label, None)  # a new process would not have computed that label
        pasted = SOURCE_LABEL, repr(self.label)
        if SOURCE_LABEL not in options.get("source", IN_MEMORY):
            pasted = "Shop(MethodMachine", f"Shop(MethodMachine, label={self.label!r}"
        return self.release(pasted, *changes, **options)

    def found(self, release, options_of_a=(), other_machines=(), **options):
        """Start a group, store data on all members, and start the load."""
        defaults = {"checking": False, "timeout_s": WAIT_S, "secret": SECRET, **TIMING}
        self.machine = release.Shop
        self.group = ReplicaGroup(
            self.machine,
            *other_machines,
            ports=True,
            parent=self.directory,
            start=False,
            **defaults | options,
        )
        if "clock" not in options:
            self.group.clock.of_member = lambda name: None  # the clock of the host
        self.group.__enter__()
        self._cleanup.callback(self.group.__exit__, AssertionError)  # problems are expected
        for name in reversed(self.group.names):
            self.group.start(name, wait=False, **dict(options_of_a if name == "a" else ()))
        self.group.settle()
        self.add()
        self.group.settle()
        self.label = self.group.replicas["a"].report().label
        self.start_load()
        self._cleanup.callback(self.stop_load, waits=False)

    def start_load(self):
        if self._customer is None:
            endpoints = list(map(self.group.client_address, self.group.names))
            self._customer = Customer(endpoints, self.machine, self._sold)

    def stop_load(self, waits=True):
        """Stop it to predict an index, or if the remedy loses later commands."""
        if self._customer is not None:
            self._customer.leave(waits)
            self._customer = None

    def shop(self, member=""):
        return self.group.proxy(self.machine, member=member)

    def add(self, member=""):
        item = f"item {next(_numbers)}"
        self.shop(member).add(item)
        self.acknowledged.append(item)

    def send(self, member, method):
        """Log a call that gets no answer, and return its index."""
        self.stop_load()
        replica = self.group.replicas[member]
        replica.wait_ready()
        index = replica.status().applied_index + 1
        while replica.status().engine.commit_index < index:
            with contextlib.suppress(ConsensusError):
                shop = with_options(self.shop(member), timeout_s=2, idempotency_key=method)
                getattr(shop, method)()
        self.start_load()
        return index

    def deploy(self, release):
        """Follow the advice to deploy a correction that has ``auto_switch``."""
        for name in self.group.names:
            self.roll(name, release)
        self._settle_with(release)

    def roll(self, name, release):
        """Restart a member, and wait until the next member may stop."""
        self.restart(name, release, wait=False)
        seen = []

        def is_ready():
            health = self.group.replicas[name].health()
            seen[:] = health.problems
            assert "rollout-failed" not in [problem.code for problem in seen]
            return health.ready

        with _showing(seen):
            self.until(is_ready)

    def until(self, condition):
        """Wait for a condition that is expensive to test."""
        wait_until_sync(lambda: condition() or time.sleep(POLL_S), WAIT_S)

    def switch(self, release):
        """Follow the advice to deploy corrected code with ``raftyard switch --machine``."""
        self.raftyard("switch", "--machine", f"{release.__name__}:Shop")
        self.restart(self.group.names, release, wait=False)
        self._settle_with(release)

    def _settle_with(self, release):
        self.label = self.invoke("label", f"{release.__name__}:Shop").output.strip()
        self.until(lambda: all(it.health().serving for it in self.group.replicas.values()))
        self.group.settle()

    def restart(self, names, release=None, crash=False, wait=True):
        """Restart members one by one."""
        for name in names:
            self.group.stop(name, crash=crash)
            self.group.start(name, machines=(release.Shop,) if release else (), wait=wait)

    def invoke(self, *arguments, at=""):
        endpoints = ",".join(map(self.group.client_address, at or self.group.names))
        environment = {"RAFTYARD_ENDPOINTS": endpoints, "RAFTYARD_SECRET": SECRET}
        return CliRunner().invoke(main, [*map(str, arguments)], env=environment)

    def raftyard(self, *arguments, at=""):
        """Run a command against the group, and return its output."""
        result = self.invoke(*arguments, "--timeout", WAIT_S, at=at)
        assert result.exit_code == 0, result.output
        return result.output

    def advice(self, code, *phrases, at="a"):
        """Return a member's problem as soon as it has these phrases in its text or remedy."""
        seen = []

        def fits(problem):
            text = f"{problem.text} {problem.remedy}"
            return problem.code == code and all(phrase in text for phrase in phrases)

        def is_reported():
            seen[:] = self.group.replicas[at].health(0.5).problems
            return any(map(fits, seen))

        with _showing(seen):
            self.until(is_reported)
        return next(filter(fits, seen))

    def ends_well(self):
        """The group takes commands, has all acknowledged data, and passes the strict check."""
        self.add()
        self.start_load()
        count = len(self._sold)
        wait_until_sync(lambda: len(self._sold) > count, 2 * WAIT_S, "the load gets a result")
        sold = self._sold.copy()
        assert len(set(sold)) == len(sold)  # the ID of a lost sale may be given again
        for name in self.group.names:
            assert set(sold) <= set(self.shop(name).sold()), name
            assert self.shop(name).read() == self.acknowledged, name
        outputs = []

        def is_healthy():
            time.sleep(POLL_S)
            result = self.invoke("health", "--strict")
            outputs[:] = [result.output]
            return result.exit_code == 0

        with _showing(outputs):
            wait_until_sync(is_healthy, WAIT_S)
        if len(self.group.names) > 1:
            self.raftyard("diff")


@contextlib.contextmanager
def _showing(last):
    try:
        yield
    except AssertionError, TimeoutError:
        raise AssertionError(f"last seen: {last}") from None


def _run_here(function, time_limit_s):
    """Spare each check a new interpreter. The tests of ``cli/deploy`` use the child process."""
    with tempfile.TemporaryDirectory() as directory:
        return function(Path(directory))


@pytest.fixture
def drill(tmp_path, monkeypatch):
    monkeypatch.setattr("consensus.services.checks.hashing.INTERVAL_MS_MAX", 1024)
    monkeypatch.setattr("consensus.services.reports.exchange.INTERVAL_S", 0.5)
    monkeypatch.setattr("consensus.cli.deploy.checker.run_in_child", _run_here)
    monkeypatch.syspath_prepend(tmp_path)  # for the commands that import a release in a child
    with contextlib.ExitStack() as cleanup:
        yield Drill(tmp_path, monkeypatch, cleanup)
