"""Notices changes of variables that commands use but that are not a part of the state.

These are variables of modules, attributes of other classes, class attributes of unsupported types,
and attributes that the class's own ``dump_state`` omits. A restart loses their changes. They may be
caches, so a change is only a warning.
"""

from __future__ import annotations

import contextlib
import enum
import itertools
import logging
import random
import sys
import zlib
from array import array
from collections.abc import Collection, Mapping
from types import BuiltinMethodType, FunctionType, MethodWrapperType, ModuleType, SimpleNamespace
from typing import Any, Final, Literal, NamedTuple

from consensus.codec import SCALARS
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.defaults import declared_defaults
from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.kinds.records import caches_of, stored_attributes
from consensus.codec.state.children import BASE_CONTAINERS, ends_of
from consensus.machines.source.code import (
    functions_of,
    is_own_code,
    names_in,
    own_functions,
    usage_of,
)
from consensus.machines.state.attributes import attributes_in_class
from consensus.runtime.imports import resolve_lazy
from consensus.statemachine import StateMachine

_OBJECTS_MAX: Final = 200
_END_BYTES: Final = 4096
_LOGGING_CLASSES: Final = logging.Filterer, logging.Filter, logging.Formatter, logging.LoggerAdapter
"""What loggers and handlers keep, such as a cache or a count, is no part of a command."""
_ALL_ATTRIBUTES: Final = frozenset({"vars", "__dict__", "super", "getattr", "asdict", "fields"})
"""A function with one of these names may use attributes that it does not name."""


class Variable(NamedTuple):
    """An entry of the namespace of a module or class."""

    label: str
    namespace: Mapping[str, Any]
    name: str
    place: Literal["other", "class", "instance"] = "other"
    """Whether it is an attribute of the machine's class, or of the machine."""


class OutsideVariables:
    """The variables that a machine's commands use, with their current values.

    Args:
        machine: the machine.
        commands: the names of its commands.
        hooks: the names of its own methods that store and restore its state.
    """

    def __init__(self, machine: Any, commands: Collection[str], hooks: Collection[str]) -> None:
        self._machine = kind = type(machine)
        found = _variables(kind, commands) if commands else []
        if hooks:
            stored = {each.label for each in _variables(kind, hooks)}
            found = [each for each in found if each.label not in stored]
            found += _omitted_attributes(machine, hooks)
        self._unchanged = [(each, self._summary(each)) for each in found]

    def accept_changes(self) -> None:
        """Compare with the current values from now on."""
        self._unchanged = [(each, self._summary(each)) for each, _ in self._unchanged]

    def newly_changed(self) -> list[Variable]:
        """Return the variables that have changed, each once."""
        changed, unchanged = [], []
        for variable, first in self._unchanged:
            now = self._summary(variable)
            if first is not None and now is not None and now != first:
                changed.append(variable)
            else:
                unchanged.append((variable, first))
        self._unchanged = unchanged
        return changed

    def _summary(self, variable: Variable) -> list[Any] | None:
        """Return facts about a sample of a variable's objects; None if a thread interferes."""
        facts: list[Any] = []
        pending = [resolve_lazy(variable.namespace.get(variable.name))]
        with contextlib.suppress(Exception):
            for value in itertools.islice(pending, _OBJECTS_MAX):  # grows with the objects inside
                fact, inside = look_into(value, self._machine)
                facts.append(fact)
                pending += inside
            return facts
        return None


def _is_own_class(kind: type, machine: type) -> bool:
    module = sys.modules.get(kind.__module__)
    return (
        module is not None
        and is_own_code(vars(module), machine)
        and not issubclass(kind, type | enum.Enum | StateMachine)
        and not issubclass(kind, _LOGGING_CLASSES)
    )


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
    if kind is SimpleNamespace or is_collection or _is_own_class(kind, machine):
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


def _variables(machine: type, commands: Collection[str]) -> list[Variable]:
    """Return the variables that commands name, also through the program's functions and classes."""
    variables: dict[str, Variable] = {}
    attributes: set[str] = set()
    owners: list[Any] = []
    pending: list[Any] = own_functions(machine, commands)
    seen: set[int] = set()
    for value in pending:  # grows with what the functions name
        if id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is FunctionType:
            namespace = value.__globals__
            module = namespace.get("__name__", "")
            if has_stable_commands(module) or not is_own_code(namespace, machine):
                continue
            for operation, name, _ in names_in(value.__code__):
                if operation.endswith("_GLOBAL"):
                    variables[f"{module}.{name}"] = Variable(f"{module}.{name}", namespace, name)
                    named = resolve_lazy(namespace.get(name))
                    pending += functions_of(named) or [named]
                elif operation.endswith(("_ATTR", "_METHOD")):
                    attributes.add(name)
        elif type(value) is ModuleType:
            if is_own_code(vars(value), machine):
                owners.append(value)
        elif not issubclass(type(value), type):
            pending.append(type(value))
        elif _is_own_class(value, machine):
            owners.append(value)
            pending += value.__bases__
            pending += (
                each for member in vars(value).copy().values() for each in functions_of(member)
            )
            for name, (_, factory) in declared_defaults(value).items():
                pending.append(factory)
                if type(factory) in (BuiltinMethodType, MethodWrapperType):
                    label = f"the default of {value.__name__}.{name}"
                    variables[label] = Variable(label, {name: factory}, name)
    for owner in owners:
        for name in attributes.intersection(vars(owner)):
            label = f"{owner.__name__}.{name}"
            variables[label] = Variable(label, vars(owner), name)
    created = usage_of(machine).through_class & usage_of(machine).assigned
    for base in own_bases(machine):
        for name in attributes & {*vars(base), *created} - attributes_in_class(machine):
            label = f"{base.__name__}.{name}"
            variables[label] = Variable(label, vars(base), name, "class")
    return [
        each
        for _, each in sorted(variables.items())
        if not each.name.startswith("__")
        and not hasattr(type(resolve_lazy(each.namespace.get(each.name))), "__get__")
    ]
