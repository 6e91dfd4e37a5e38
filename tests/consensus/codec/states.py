"""Values of every supported type, and machines of every style, generated from a seed."""

import dataclasses
import enum
import functools
import ipaddress
import random
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, Generic, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import pydantic

from consensus import MethodMachine, command
from consensus.codec import register_type
from consensus.codec.state.hashing import hash_steps
from consensus.codec.state.reader import read_steps
from consensus.codec.state.snapshot import JsonSnapshot
from consensus.machines.state.attributes import get_state, isolate_class_attributes, set_state

T = TypeVar("T")
CET = timezone(timedelta(hours=1), "CET")


class Access(enum.IntFlag):
    READ = 1
    WRITE = 2


@dataclasses.dataclass
class Box(Generic[T]):
    item: Any = None
    label: str = ""

    @functools.cached_property
    def cached(self):
        return 1


@dataclasses.dataclass(slots=True)
class Job:
    item: Any
    result: int = dataclasses.field(init=False)


@attrs.define
class Doubling:
    item: Any
    number: int = attrs.field(default=1, converter=lambda number: 2 * number)

    @functools.cached_property
    def cached(self):
        return 1


@attrs.frozen
class Sealed:
    item: Any


@dataclasses.dataclass
class Forgetful:
    item: Any

    def __getstate__(self):
        return {"item": None}


class Pair(NamedTuple):
    item: Any
    other: int = 0


class Span(Pair):
    @functools.cached_property
    def cached(self):
        return 1


class Model(pydantic.BaseModel, Generic[T], extra="allow"):
    item: Any
    at: datetime | None = pydantic.Field(None, alias="when")
    _note: str = "private"


class Root(pydantic.RootModel[Any]):
    pass


@register_type
class Plain:
    __slots__ = ("__dict__", "__hidden")

    def __init__(self, item):
        self.item, self.__hidden = item, 1


class Stack(list):
    pass


class Exact(Fraction):
    pass


register_type(Stack, list, Stack)
register_type(Exact, str, Exact)

ATOMS = [
    *(None, True, 2, -0.0, 1.5, float("inf"), 10**5000, "", '{"$":"é\n', b"\xff", Decimal("1.50")),
    *(UUID(int=5), date(2024, 2, 29), time(1, 2, tzinfo=CET), timedelta(-1, 5), UTC, CET),
    datetime(2026, 1, 1, tzinfo=CET),
    datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    *(Path("/a b"), PurePosixPath("c"), PureWindowsPath("C:/d"), Access(3), frozenset("abcdef")),
    *map(ipaddress.ip_address, ["192.0.2.1", "fe80::1%eth0", "::ffff:192.0.2.1"]),
    *map(ipaddress.ip_network, ["192.0.2.0/24", "2001:db8::/32"]),
    *map(ipaddress.ip_interface, ["192.0.2.1/24", "2001:db8::1/32"]),
    *(Exact(1, 3), pydantic.HttpUrl("https://example.org/a"), pydantic.SecretStr("secret")),
]
WRAPPERS = [
    *(Box, Box[int], Job, Doubling, Sealed, Forgetful, Pair, Span, Plain, Root),
    lambda item: Model(item=item, when="2026-01-01T00:00:00+02:00", more=[1]),
    lambda item: Model[int](item=item),
    lambda item: [item, bytearray(b"a")],
    lambda item: (item, item),
    lambda item: Stack([item]),
    lambda item: deque([item], 3),
    lambda item: {"$": item},
    lambda item: {1: item, (2, "b"): {"a", "b", 3}},
    lambda item: OrderedDict(b=item, a=Counter("aab")),
    *(
        lambda item, factory=factory: defaultdict(factory, a=item)
        for factory in (list, bool, None, Box, Stack)
    ),
]


def every_type():
    shared = [1]
    return [*ATOMS, *(wrap(shared) for wrap in WRAPPERS)]


def parts_of(value):
    """Return what is directly inside a value, by name, without the help of the codec."""
    if isinstance(value, dict):
        return [(describe(key), item) for key, item in value.items()]
    if isinstance(value, list | tuple | deque):
        return list(enumerate(value))
    names = ["item", "label", "result", "number", "root", "at", "more", "_note", "_Plain__hidden"]
    if type(value).__module__ != __name__:
        return []
    return [
        (name, getattr(value, name))
        for name in [*names, "model_fields_set"]
        if hasattr(value, name)
    ]


def describe(value):
    kind = type(value).__name__.partition("[")[0]
    if isinstance(value, set | frozenset):
        return kind, sorted(map(repr, value))
    if isinstance(value, datetime):
        return value.isoformat(), value.tzname(), value.fold
    if parts := parts_of(value):
        options = getattr(value, "maxlen", None), getattr(value, "default_factory", None)
        return kind, options, [(name, describe(item)) for name, item in parts]
    return kind, value if isinstance(value, int | pydantic.SecretStr) else repr(value)


class Changing(MethodMachine):
    @command
    def change(self, seed: int) -> None:
        """Assign, delete, share or change something."""
        rng = random.Random(seed)
        name, action = rng.choice("abcd"), rng.randrange(8)
        found = getattr(self, rng.choice("abcd"), None)
        while (parts := parts_of(found)) and rng.random() < 0.6:
            key, item = rng.choice(parts)
            found = None if key == "model_fields_set" else item
        if (
            action == 0
            and hasattr(self, name)
            and not isinstance(getattr(type(self), name, None), list)
        ):
            delattr(self, name)
        elif action < 4:
            value = rng.choice([found, found, [rng.choice(ATOMS)]])
            setattr(self, name, rng.choice(WRAPPERS)(value))
        elif isinstance(found, list | deque | bytearray):
            found.append(seed % 256)
        elif isinstance(found, dict):
            found[rng.choice(ATOMS)] = [seed]
        elif isinstance(found, Box | Job | Doubling | Plain | Model):
            found.item = [found.item]

    def described(self):
        return [describe(getattr(self, name, "missing")) for name in "abcd"]


def _derive(base, name, style):
    """Return a subclass with one more attribute."""

    def initialize(self):
        base.__init__(self)
        setattr(self, name, [name])

    members = {
        "dict": {"__init__": initialize},
        "slots": {"__init__": initialize, "__slots__": (name,)},
        "class": {name: [name]},
        "later": {},
    }
    return type("Generated", (base,), {"__module__": __name__, **members[style]})


def machine_class(rng):
    names, slots = "ab"[: rng.randrange(3)], rng.random() < 0.5
    if rng.random() < 0.5:
        fields = {name: attrs.field(factory=list) for name in names}
        kind = attrs.make_class("Generated", fields, (Changing,), slots=slots)
    else:
        fields = [(name, list, dataclasses.field(default_factory=list)) for name in names]
        kind = dataclasses.make_dataclass("Generated", fields, bases=(Changing,), slots=slots)
    for name in "abcd"[len(names) :]:
        kind = _derive(kind, name, rng.choice(["dict", "slots", "class", "later"]))
    return kind


def attached(kind):
    machine = kind()
    isolate_class_attributes(machine)
    return machine


def finish(steps):
    while True:
        try:
            next(steps)
        except StopIteration as done:
            return done.value


CODEC = Changing._raftyard_methods.codec


def written(state, codec=CODEC):
    return b"".join(JsonSnapshot("M", state, codec).checked_chunks())


def read(data, size=50_000):
    return finish(read_steps((data[at : at + size] for at in range(0, len(data), size)), CODEC))


def hashes(state):
    return finish(hash_steps(state, CODEC))


def restored(machine, kind=None):
    other = attached(kind or type(machine))
    set_state(other, read(written(get_state(machine)), 997), attached(type(other)))
    return other
