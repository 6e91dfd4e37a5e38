"""Notices changes of variables that commands use but that are not a part of the state.

These are variables of modules, attributes of other classes, class attributes of unsupported types,
and attributes that the class's own ``dump_state`` omits. A restart loses their changes. They may be
caches, so most changes are only a warning.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import math
import random
import zlib
from array import array
from collections import deque
from collections.abc import Callable, Collection, Iterable
from types import BuiltinMethodType, MethodWrapperType, SimpleNamespace
from typing import Any, Final, NamedTuple

from consensus.codec import SCALARS
from consensus.codec.kinds.records import caches_of, stored_attributes
from consensus.codec.state.children import BASE_CONTAINERS, ends_of
from consensus.group.checks.variables import Variable, is_own_class, named_variables
from consensus.machines.source.code import names_in, own_functions

OBJECTS_MAX: Final = 200
_END_BYTES: Final = 4096
_ALL_ATTRIBUTES: Final = frozenset({"vars", "__dict__", "super", "getattr", "asdict", "fields"})
"""A function with one of these names may use attributes that it does not name."""


class Sample(NamedTuple):
    """Facts about a value and some of the objects in it."""

    facts: list[Any]
    objects: list[tuple[Any, Any]]
    """Those that are not scalars, each with its fact."""


class Watch:
    """Compares samples of the objects in variables. ``look`` is a function like ``look_into``."""

    def __init__(self, look: Callable[[Any], tuple[Any, list[Any]]]) -> None:
        self._look = look
        self._unchanged: deque[tuple[Variable, list[Any] | None]] = deque()

    def add(self, variables: Iterable[Variable]) -> None:
        self._unchanged += [(each, self._summary(each)) for each in variables]

    def add_sampled(self, variable: Variable, sample: Sample | None) -> None:
        self._unchanged.append((variable, sample.facts if sample else None))

    def accept_changes(self) -> None:
        """Compare with the current values from now on."""
        self._unchanged = deque((each, self._summary(each)) for each, _ in self._unchanged)

    def newly_changed(
        self, unless: Callable[[Variable], bool] = lambda _: False, budget: float = math.inf
    ) -> list[Variable]:
        """Return the variables that have changed, each once.

        It stops after about ``budget`` objects. The next call continues with the next variable.
        """
        changed = []
        for _ in range(len(self._unchanged)):
            variable, first = self._unchanged.popleft()
            now = self._summary(variable)
            if first is not None and now is not None and now != first and not unless(variable):
                changed.append(variable)
            else:
                self._unchanged.append((variable, first))
            if (budget := budget - len(now or [None])) <= 0:
                break
        return changed

    def sample(self, value: Any) -> Sample:
        pending, sample = [value], Sample([], [])
        for each in itertools.islice(pending, OBJECTS_MAX):  # grows with the objects inside
            if type(each) in SCALARS:
                sample.facts.append(each)
            else:
                fact, inside = self._look(each)
                sample.facts.append(fact)
                sample.objects.append((each, fact))
                pending += inside
        return sample

    def _summary(self, variable: Variable) -> list[Any] | None:
        """Return facts about a sample of a variable's objects; None if a thread interferes."""
        with contextlib.suppress(Exception):
            return self.sample(variable.value()).facts
        return None


class OutsideVariables(Watch):
    """The variables that a machine's commands name, with their current values.

    Args:
        machine: the machine.
        commands: the names of its commands.
        hooks: the names of its own methods that store and restore its state.
    """

    def __init__(self, machine: Any, commands: Collection[str], hooks: Collection[str]) -> None:
        kind = type(machine)
        super().__init__(lambda value: look_into(value, kind))
        self.stored = {each.label for each in named_variables(kind, hooks)} if hooks else set()
        """The labels of the variables that the hooks name."""
        found = named_variables(kind, commands) if commands else []
        self.add(each for each in found if each.label not in self.stored)
        self.add(_omitted_attributes(machine, hooks) if hooks else [])


def look_into(value: Any, machine: type) -> tuple[Any, list[Any]]:
    """Return a fact about an object, and some objects in it. It calls no code of the program."""
    kind = type(value)
    if kind in SCALARS or kind is bytes:
        return value, []
    if issubclass(kind, BASE_CONTAINERS):
        return ends_of(value)
    if kind in (bytearray, array):
        return (len(value), zlib.crc32(value[:_END_BYTES])), []
    if kind is itertools.count:
        return repr(value), []
    if kind is random.Random:
        return value.getstate(), []
    if kind in (BuiltinMethodType, MethodWrapperType):  # such as ``count().__next__``
        return id(value), [value.__self__]
    is_collection = issubclass(kind, Collection) and not issubclass(kind, type | enum.Enum)
    if kind is SimpleNamespace or is_collection or is_own_class(kind, machine):
        return look_at_attributes(value, caches_of(kind))
    return id(value), []


def look_at_attributes(value: Any, caches: frozenset[str]) -> tuple[Any, list[Any]]:
    """Return the result of ``look_into`` for an ordinary object, given its ``caches_of``."""
    attributes = stored_attributes(value)
    names = sorted(attributes.keys() - caches)
    return (id(value), names), [attributes[name] for name in names]


def _omitted_attributes(machine: Any, hooks: Collection[str]) -> list[Variable]:
    """Return the attributes that the ``hooks`` do not name, if they name others one by one."""
    kind, attributes = type(machine), vars(machine)
    functions = own_functions(kind, hooks)
    named = {name for each in functions for _, name, _ in names_in(each.__code__)}
    if named.isdisjoint(attributes) or named & _ALL_ATTRIBUTES:
        return []
    omitted = sorted(attributes.keys() - named - caches_of(kind))
    return [Variable(f"{kind.__name__}.{name}", attributes, name, "instance") for name in omitted]
