"""A machine's module with ordinary classes, and a state that has every tag of level 3."""

import dataclasses
import enum
import functools
import random
import re
import threading
from collections import OrderedDict, defaultdict
from types import SimpleNamespace

import msgspec
from sortedcontainers import SortedDict, SortedSet

from consensus import MethodMachine, command, register_type

for _kind in (SortedDict, SortedSet, SimpleNamespace):
    register_type(_kind)


class Node:
    def __init__(self, name, parent=None):
        self.name, self.parent, self.children, self.peers = name, parent, [], set()
        if parent is not None:
            parent.children.append(self)

    @functools.cached_property
    def guard(self):
        return threading.Lock()


class Person:
    __slots__ = ("friends", "name")

    def __init__(self, name):
        self.name, self.friends = name, set()

    def __hash__(self):
        return hash(self.name)

    def __eq__(self, other):
        return self.name == other.name


class Index:
    def __init__(self, rows):
        self.__setstate__({"rows": rows})

    def __getstate__(self):
        return {"rows": self.rows}

    def __setstate__(self, state):
        self.rows, self.lock = state.pop("rows"), threading.Lock()


class Recent(OrderedDict):
    def __init__(self, size=1):
        super().__init__()
        self.size = size

    def __setitem__(self, key, value):
        super().__setitem__(key, value)
        if len(self) > self.size:
            self.popitem(last=False)


class Shortage(Exception):
    def __init__(self, item, count):
        super().__init__(f"{count} of {item}")
        self.count = count


class Price(msgspec.Struct, frozen=True, kw_only=True):
    cents: int
    tags: list = []


class Doubled(msgspec.Struct):
    number: int

    def __post_init__(self):
        self.number *= 2


@dataclasses.dataclass
class Order:
    class Status(enum.Enum):
        NEW = 1

    number: int
    status: Status = Status.NEW


class Ticket:
    class Status(enum.Enum):
        OPEN = 1


class Holder(MethodMachine):
    @command
    def keep(self, value):
        self.value = value


CODEC = Holder._raftyard_methods.codec


def chain_of(length):
    nodes = [Node(0)]
    for number in range(1, length):
        nodes.append(Node(number, nodes[-1]))
    return nodes[0]


def values():
    """Return values without references, which also work as arguments."""
    recent = Recent(2)
    recent.update(a=1, b=2, c=3)
    return {
        "node": Node("a"),
        "index": Index([1]),
        "recent": recent,
        "errors": [Shortage("nails", 3), FileNotFoundError(2, "absent", "a.txt"), KeyError("a")],
        "structs": [Price(cents=5, tags=["a"]), Doubled(1)],
        "statuses": [Order.Status.NEW, Ticket.Status.OPEN],
        "sorted": [SortedDict(b=1, a=2), SortedSet("ba")],
        "namespace": SimpleNamespace(a=1),
        "pattern": re.compile("a+", re.IGNORECASE),
        "generator": random.Random(1),
        "factory": defaultdict(Ticket),
    }


def check_values(found):
    assert vars(found["node"]) == vars(Node("a"))
    assert found["index"].rows == [1] and not found["index"].lock.locked()
    assert (list(found["recent"].items()), found["recent"].size) == ([("b", 2), ("c", 3)], 2)
    assert [(type(each), str(each), vars(each)) for each in found["errors"]] == [
        (type(each), str(each), vars(each)) for each in values()["errors"]
    ]
    for name in ("structs", "statuses", "sorted", "namespace", "pattern"):
        assert found[name] == values()[name]
    assert found["sorted"][0].peekitem(0) == ("a", 2)
    assert found["generator"].random() == random.Random(1).random()
    assert found["factory"].default_factory is Ticket


def state():
    """Return ``values`` and what only a snapshot can have."""
    ann, bob, index, inside = Person("ann"), Person("bob"), Index([]), {"a": []}
    ann.friends.add(bob)
    bob.friends.add(ann)
    index.rows.append(index)
    inside["a"] += [inside, inside["a"]]
    orders = {number: Order(number) for number in range(800)}
    return {**values(), "chain": chain_of(40), "ann": ann, "own": [index, inside], "orders": orders}


def check_state(found):
    check_values(found)
    node = found["chain"]
    while node.children:
        assert node.children[0].parent is node
        node = node.children[0]
    assert node.name == 39
    (bob,) = found["ann"].friends
    assert Person("ann") in bob.friends and next(iter(bob.friends)) is found["ann"]
    index, inside = found["own"]
    assert index.rows == [index]
    assert inside["a"][0] is inside and inside["a"][1] is inside["a"]
    assert found["orders"] == {number: Order(number) for number in range(800)}
