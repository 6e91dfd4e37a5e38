"""Only the parts of a state that commands change can stop a member."""

import enum
import functools
import logging
import os
from datetime import UTC, datetime

import pytest

from consensus import MethodMachine, Table, command, query
from consensus.machines.adapter import adapter_of
from consensus.machines.router import SingleRouter
from consensus.services.checks.divergence.parts import DecisiveParts
from consensus.services.checks.hashing import complete_steps
from consensus.services.descriptions.programs import describe_program
from consensus.statemachine import run_steps
from statemachines import Map, SqliteMachine


def fingerprint(machine, change=""):
    """Return what a member compares, after it has run a statement on its machine."""
    adapter = adapter_of(machine)
    router = SingleRouter(adapter)
    describe_program(router)
    parts = DecisiveParts(router)
    exec(change, {"self": machine})
    hashes = run_steps(complete_steps(run_steps(adapter.hash_steps())))
    return parts.fingerprint({name: dict(hashes) for name in router.adapters})


def greeting(user):
    return f"Hello {user.name}"


class Role(enum.Enum):
    MAIN = 1
    SPARE = 2


class Shop(MethodMachine):
    __not_state__ = ("Shop.cache",)
    __renamed_fields__ = {"count": "sales"}  # noqa: RUF012

    def __init__(self):
        self.sales = 0
        self.prices = {}
        self.last_user = None
        self.name = self.host = str(os.getpid())
        self.started = datetime(2026, 1, 1, tzinfo=UTC)
        self.address, self.role = ("a", 80), Role.MAIN
        self.shelves, self.rows = ([], []), Table()
        self.cache = {}
        self.hits = 0

    @command
    def sell(self, user, item):
        logging.getLogger("shop").info("sold on %s, up since %s", self.host, self.started)
        logging.getLogger("shop").info("at %s as %s", self.address, self.role)
        self.shelves[0].append(item)
        self.rows[item] = user
        self.sales += 1
        self.last_user = user
        self.cache.clear()
        return greeting(user), self.prices.get(item)

    @query
    def get(self, item):
        self.hits += 1  # raftyard: allow
        return self.cache.setdefault(item, 1)


class Tags(MethodMachine):
    def __init__(self):
        self.tags = {1, 8}

    @command
    def add(self, tag):
        self.tags.add(tag)

    def dump_state(self):
        return list(self.tags)

    def load_state(self, state):
        self.tags = set(state)


class HashedTags(Tags):
    def state_hash(self):
        return repr(sorted(self.tags)).encode()


class CountingMap(Map):
    def __init__(self):
        super().__init__()
        self.visits = 0

    @command
    def visit(self):
        self.visits += 1


class CachingMap(CountingMap):
    __not_state__ = ("CachingMap.cache",)

    def __init__(self):
        super().__init__()
        self.cache = {}

    @command
    def forget(self):
        self.cache.clear()


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        pytest.param(Shop, "self.cache['tea'] = 1", id="a declared cache that a command clears"),
        pytest.param(Shop, "self.host = 'b'", id="a host name that a command logs"),
        pytest.param(Shop, "self.started = self.started.replace(2027)", id="a logged date"),
        pytest.param(Shop, "self.address = ('b', 80)", id="a logged tuple"),
        pytest.param(Shop, "self.role = self.role.SPARE", id="a logged enum member"),
        pytest.param(Shop, "self.name = 'b'", id="a name that other objects have too"),
        pytest.param(Shop, "self.hits = 1", id="a query that is named like a method of dict"),
        pytest.param(Tags, "self.tags = [*self.tags][::-1]", id="dump_state lists a set"),
        pytest.param(CachingMap, "self.cache['tea'] = 1", id="a cache in a built-in machine"),
    ],
)
def test_a_harmless_difference_stops_nobody(kind, change):
    assert fingerprint(kind(), change) == fingerprint(kind())


@pytest.mark.parametrize(
    ("kind", "change"),
    [
        (Shop, "self.sales = 1"),
        (Shop, "self.prices['tea'] = 1"),
        (Shop, "self.shelves[0].append('tea')"),
        (Shop, "self.rows['tea'] = 'ann'"),
        (Shop, "self.last_user = 'ann'"),
        (HashedTags, "self.tags.add(2)"),
        (CountingMap, "self.visits = 1"),
    ],
)
def test_a_difference_in_the_work_of_commands_counts(kind, change):
    assert fingerprint(kind(), change) != fingerprint(kind())


class Memoizing(MethodMachine):
    @functools.cached_property
    def memo(self):
        return {}

    @query
    def get(self, item):
        self.memo[item] = 1
        return self.memo[item]


class MemoizingSql(SqliteMachine):
    __not_state__ = ("MemoizingSql.memo",)

    def __init__(self):
        super().__init__()
        self.memo = {}

    @query
    def get(self, item):
        self.memo[item] = 1
        return self.memo[item]


@pytest.mark.parametrize("kind", [Memoizing, MemoizingSql])
def test_a_cache_in_the_advised_form_causes_no_problem(replica_group, kind):
    machine = kind()
    group = replica_group(lambda: machine, size=1, checking=True)
    assert group.proxy(kind).get("tea") == 1
    assert kind is Memoizing or not machine.problems()
    assert not group.problems()
