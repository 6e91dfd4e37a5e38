"""Notices changes of variables that commands use but that are not a part of the state.

These are variables of modules, attributes of other classes, class attributes of unsupported types,
and attributes that the class's own ``dump_state`` omits. A restart loses their changes. They may be
caches, so most changes are only a warning.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import random
import zlib
from array import array
from collections.abc import Collection
from types import BuiltinMethodType, MethodWrapperType, SimpleNamespace
from typing import Any, Final

from consensus.codec import SCALARS
from consensus.codec.kinds.records import caches_of, stored_attributes
from consensus.codec.state.children import BASE_CONTAINERS, ends_of
from consensus.machines.source.code import names_in, own_functions
from consensus.services.checks.variables import Variable, is_own_class, named_variables

_OBJECTS_MAX: Final = 200
_END_BYTES: Final = 4096
_ALL_ATTRIBUTES: Final = frozenset({"vars", "__dict__", "super", "getattr", "asdict", "fields"})
"""A function with one of these names may use attributes that it does not name."""


class OutsideVariables:
    """The variables that a machine's commands name, with samples of their current values.

    Args:
        machine: the machine.
        commands: the names of its commands.
        hooks: the names of its own methods that store and restore its state.
    """

    def __init__(self, machine: Any, commands: Collection[str], hooks: Collection[str]) -> None:
        self._kind = kind = type(machine)
        self.stored = {each.label for each in named_variables(kind, hooks)} if hooks else set()
        """The labels of the variables that the hooks name."""
        found = named_variables(kind, commands) if commands else []
        found = [each for each in found if each.label not in self.stored]
        found += _omitted_attributes(machine, hooks) if hooks else []
        self._unchanged = [(each, self._sample(each)) for each in found]

    def accept_changes(self) -> None:
        """Compare with the current values from now on."""
        self._unchanged = [(each, self._sample(each)) for each, _ in self._unchanged]

    def newly_changed(self) -> list[Variable]:
        """Return the variables that have changed, each once."""
        changed, unchanged = [], []
        for variable, first in self._unchanged:
            if first is not None and self._sample(variable) not in (None, first):
                changed.append(variable)
            else:
                unchanged.append((variable, first))
        self._unchanged = unchanged
        return changed

    def _sample(self, variable: Variable) -> list[Any] | None:
        """Return facts about some of a variable's objects; None if a thread interferes."""
        with contextlib.suppress(Exception):
            pending, facts = [variable.value()], []
            for each in itertools.islice(pending, _OBJECTS_MAX):  # grows with the objects inside
                fact, inside = look_into(each, self._kind)
                facts.append(fact)
                pending += inside
            return facts
        return None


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
        attributes = stored_attributes(value)
        names = sorted(attributes.keys() - caches_of(kind))
        return (id(value), names), [attributes[name] for name in names]
    return id(value), []


def _omitted_attributes(machine: Any, hooks: Collection[str]) -> list[Variable]:
    """Return the attributes that the ``hooks`` do not name, if they name others one by one."""
    kind, attributes = type(machine), vars(machine)
    functions = own_functions(kind, hooks)
    named = {name for each in functions for _, name, _ in names_in(each.__code__)}
    if named.isdisjoint(attributes) or named & _ALL_ATTRIBUTES:
        return []
    omitted = sorted(attributes.keys() - named - caches_of(kind))
    return [Variable(f"{kind.__name__}.{name}", attributes, name, "instance") for name in omitted]
