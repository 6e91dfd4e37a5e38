"""Atomic commands and migrations work on every chain of objects that a snapshot can store."""

import subprocess
import sys
import threading
from collections import OrderedDict, deque
from dataclasses import dataclass
from typing import Any

import pytest

from consensus import MethodMachine, Table, command, migration, query, register_type
from consensus.codec.state.snapshot_copies import SnapshotCopier
from consensus.machines.adapter import adapter_of
from consensus.machines.commands import prepared
from consensus.machines.outcomes.results import ErrorResult
from consensus.machines.state.attributes import copy_state
from consensus.statemachine import run_steps
from consensus.types import Entry
from tests.consensus.codec import ordinary
from tests.consensus.codec.tables import apply

LENGTH = sys.getrecursionlimit() // 2
"""A recursive copy needs three frames for each link."""
THREADS = set()


@dataclass(eq=False)
class Link:
    next: Any = None
    number: int = 0


class Box:
    content = None


register_type(Box, lambda box: [box.content], lambda _: Box(), name="linked.Box")

HOLDERS = {
    "field": lambda link: link,
    "list": lambda link: [1, link],
    "tuple": lambda link: (link, "a"),
    "set": lambda link: {link},
    "frozenset": lambda link: frozenset([link]),
    "deque": lambda link: deque([link], 3),
    "value": lambda link: OrderedDict(b=link, a=1),
    "key": lambda link: {link: 1},
}


class Chain(MethodMachine, version=3):
    def __init__(self, holder="field", divisor=1):
        self.head, self.divisor = Link(), divisor
        self.prices, self.divisors = Table({1: 10}), Table({1: divisor})
        for number in range(LENGTH):
            self.head = Link(HOLDERS[holder](self.head), number)

    @command(atomic=True)
    def divide(self, divisor):
        self.head.number += 1
        return self.head.number // divisor

    @query
    def number(self):
        return self.head.number

    @migration(2)
    def convert(self):
        self.divide(self.divisor)

    @staticmethod
    @migration(3, rows="prices")
    def in_cents(key, price):
        THREADS.add(threading.current_thread())
        return 100 * price

    @staticmethod
    @migration(3, rows="divisors")
    def invert(key, divisor):
        return 1 // divisor


def links_of(value):
    """Yield the number of each link, and the class and size of the collection around it."""
    while value is not None:
        holder = value
        if type(value) is not Link:
            items = [*value, *value.values()] if isinstance(value, dict) else value
            (value,) = [item for item in items if type(item) is Link]
        yield value.number, type(holder), holder is value or len(holder)
        value = value.next


@pytest.mark.parametrize("holder", HOLDERS)
def test_an_atomic_command_is_undone(holder):
    chain = Chain(holder)
    assert apply(chain, "divide", divisor=1) == LENGTH
    before = list(links_of(chain.head))
    assert type(apply(chain, "divide", divisor=0)) is ErrorResult
    assert list(links_of(chain.head)) == before


def migrate(chain, version, release=(0, 10)):
    adapter = adapter_of(chain)
    adapter.time.release, versions = release, adapter.versions
    versions.active, versions.may_leave_loop = version - 1, True
    run_steps(adapter.apply_steps([Entry(1, 2, 1, versions.pending_command(is_new=False))]))
    return versions.active == version


@pytest.fixture(params=[False, True], ids=["small", "large"])
def is_large(request, monkeypatch):
    monkeypatch.setattr(prepared, "is_large", lambda state: request.param)
    return request.param


@pytest.mark.parametrize("divisor", [0, 1])
def test_a_general_migration_succeeds_or_is_undone(is_large, divisor):
    assert migrate(chain := Chain(divisor=divisor), 2) == bool(divisor)
    assert chain.head.number == LENGTH - 1 + divisor


@pytest.mark.parametrize("divisor", [0, 1])
def test_a_row_migration_copies_no_other_object(is_large, divisor, monkeypatch):
    chain = Chain(divisor=divisor)
    THREADS.clear()
    monkeypatch.delattr(SnapshotCopier, "copy_completely")
    assert migrate(chain, 3) == bool(divisor)
    assert chain.prices[1] == (1000 if divisor else 10)
    assert (threading.current_thread() in THREADS) != is_large
    assert divisor or "Chain.divisors" in adapter_of(chain).versions.problem()


def test_the_previous_release_keeps_its_results(is_large):
    adapter = adapter_of(chain := Chain())
    adapter.time.release = (0, 9)
    with pytest.raises(RecursionError):
        apply(chain, "divide", divisor=1)
    for version in 2, 3:
        with pytest.raises(RecursionError):
            migrate(chain, version, (0, 9))
    assert (chain.head.number, chain.prices[1]) == (LENGTH - 1, 10)


@pytest.mark.parametrize("holder", ["list", "deque"])
def test_a_recursive_copy_fails_at_the_same_length_as_in_release_0_10(holder, monkeypatch):
    def divide(frames_per_link):
        monkeypatch.setitem(globals(), "LENGTH", sys.getrecursionlimit() // frames_per_link)
        adapter_of(chain := Chain(holder)).time.release = (0, 9)
        return apply(chain, "divide", divisor=1)

    assert divide(5) == LENGTH
    with pytest.raises(RecursionError):
        divide(4)


@pytest.mark.parametrize(("release", "is_shared"), [((0, 9), False), ((0, 10), True)])
def test_a_set_that_its_items_refer_to_stays_one_object(release, is_shared):
    adapter_of(chain := Chain()).time.release = release
    chain.head, chain.team = Link(), {link := Link()}
    link.next = chain.team
    apply(chain, "divide", divisor=0)
    (link,) = chain.team
    assert (link.next is chain.team) == is_shared


def test_every_kind_of_object_and_cycle_is_copied_beside_a_long_chain():
    holder = ordinary.Holder()
    holder.value = [ordinary.state(), deep := []]
    for _ in range(2 * LENGTH):
        deep.append(deep := [])
    copied, _ = copy_state(holder, strict=True).attributes["value"]
    ordinary.check_state(copied)
    assert [name for name in copied if copied[name] is holder.value[0][name]] == ["pattern"]


def test_the_copy_of_an_object_inside_its_own_encoding_ends():
    chain = Chain()
    chain.head = box = Box()
    box.content = box
    with pytest.raises(RecursionError, match="contains itself"):
        copy_state(chain, strict=True)


@pytest.mark.slow
def test_a_new_group_runs_atomic_commands(replica_group):
    group = replica_group(Chain, size=1, checking=False, timeout_s=60)
    assert group.proxy(Chain).divide(1) == LENGTH
    with pytest.raises(ZeroDivisionError):
        group.proxy(Chain).divide(0)
    assert group.proxy(Chain).number() == LENGTH


WITH_RAISED_LIMIT = f"""
import sys, threading
import {__name__} as tests
from consensus.codec.state.copying import Copier, deep_copy

def copy_all():
    for chain in chains:
        copies.append(Copier(deep_copy).copy(chain.head))
        print(tests.apply(chain, "divide", divisor=1))

tests.LENGTH = 3000
chains, copies = list(map(tests.Chain, tests.HOLDERS)), []
sys.setrecursionlimit(100_000)
threading.stack_size(512 * 1024)
threading.Thread(target=copy_all).start()
"""


@pytest.mark.slow
def test_a_raised_recursion_limit_does_not_overflow_the_stack():
    output = subprocess.check_output([sys.executable, "-c", WITH_RAISED_LIMIT], text=True)
    assert output.split() == ["3000"] * len(HOLDERS)
