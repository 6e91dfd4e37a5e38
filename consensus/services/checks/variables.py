"""Finds the variables outside a machine's instance that its commands use.

The search follows names. A function leads to the global variables that it names, and to the
attributes with one of its names in each *owner*: a module, class or function of the program that
the search has reached.

It follows only functions and classes that commands name directly. Its findings stop rollouts and
migrations, so widening it would stop programs that work.
"""

from __future__ import annotations

import enum
import logging
import sys
from collections.abc import Callable, Collection, Mapping
from types import (
    BuiltinMethodType,
    FunctionType,
    MethodWrapperType,
    ModuleType,
)
from typing import Any, Final, Literal, NamedTuple

from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.defaults import declared_defaults
from consensus.codec.kinds.modules import has_stable_commands, is_in_distribution, package_of
from consensus.machines.source.code import (
    functions_of,
    is_own_code,
    is_shipped_code,
    names_in,
    own_functions,
    usage_of,
)
from consensus.machines.state.attributes import attributes_in_class
from consensus.runtime.imports import resolve_lazy
from consensus.runtime.logerrors import OWN_PACKAGES
from consensus.statemachine import StateMachine

LOGGING_CLASSES: Final = logging.Filterer, logging.Filter, logging.Formatter, logging.LoggerAdapter
"""What loggers and handlers keep, such as a cache or a count, is no part of a command."""
NOT_VARIABLES: Final = ("__", "_raftyard", "_abc_", "_clear_cache", "_dflt_")
"""The last two belong to ``functools.singledispatch``, and to a default factory in the ``__init__``
of a dataclass; see ``_factories``."""
_BOUND_BUILT_INS: Final = (BuiltinMethodType, MethodWrapperType)


class Variable(NamedTuple):
    """An entry of the namespace of a module or class."""

    label: str
    namespace: Mapping[str, Any]
    name: str
    place: Literal["other", "class", "instance"] = "other"
    """Whether it is an attribute of the machine's class, or of the machine."""
    owner_id: int = 0
    """Tells apart variables with the same label."""

    def value(self) -> Any:
        return resolve_lazy(self.namespace.get(self.name))

    def is_data(self) -> bool:
        """Return whether it is neither a method or property, nor a name that Python uses."""
        return not (self.name.startswith(NOT_VARIABLES) or hasattr(type(self.value()), "__get__"))


def is_watched_code(module: Mapping[str, Any], machine: type) -> bool:
    """Return whether a module, given by its globals, is compared around commands.

    A frozen build, such as PyInstaller's, has the program and all libraries in one directory. The
    path then tells nothing, so a package must be the machine's own or that of its distribution.
    The same goes for Raftyard's packages, whose path in a checkout looks like a program's.
    """
    name = module.get("__name__", "")
    if not (getattr(sys, "frozen", False) or package_of(name) in OWN_PACKAGES):
        return is_shipped_code(module, machine)
    return any(
        package_of(name) == package_of(kind.__module__) or is_in_distribution(name, kind)
        for kind in own_bases(machine)
    )


def is_own_class(kind: type, machine: type, is_own: Callable[..., bool] = is_own_code) -> bool:
    """Return whether the instances of a class hold data of the program."""
    module = sys.modules.get(kind.__module__)
    return (
        module is not None
        and is_own(vars(module), machine)
        and not issubclass(kind, type | enum.Enum | StateMachine)
        and not issubclass(kind, LOGGING_CLASSES)
    )


def named_variables(machine: type, methods: Collection[str]) -> list[Variable]:
    """Return the variables that some methods of a machine use."""
    variables: dict[str, Variable] = {}
    attributes: set[str] = set()
    owners: list[Any] = []
    pending: list[Any] = own_functions(machine, methods)
    seen: set[int] = set()
    for value in pending:  # grows with what the functions name
        if id(value) in seen:
            continue
        seen.add(id(value))
        if type(value) is FunctionType:
            namespace = value.__globals__
            if has_stable_commands(namespace.get("__name__")) or not is_own_code(
                namespace, machine
            ):
                continue
            for operation, name, _ in names_in(value.__code__):
                if operation.endswith("_GLOBAL"):
                    variable = _global(namespace, name)
                    variables[variable.label] = variable
                    pending += functions_of(variable.value()) or [variable.value()]
                elif operation.endswith(("_ATTR", "_METHOD")):
                    attributes.add(name)
        elif type(value) is ModuleType:
            if is_own_code(vars(value), machine):
                owners.append(value)
        elif not issubclass(type(value), type):
            pending.append(type(value))
        elif is_own_class(value, machine):
            owners.append(value)
            pending += value.__bases__
            pending += (
                each for member in vars(value).copy().values() for each in functions_of(member)
            )
            for default in _factories(value):
                pending.append(default.value())
                if type(default.value()) in _BOUND_BUILT_INS:
                    variables[default.label] = default
    found = [
        attribute_variable(each, name) for each in owners for name in attributes & vars(each).keys()
    ]
    created = usage_of(machine).through_class & usage_of(machine).assigned
    for base in own_bases(machine):
        names = attributes & {*vars(base), *created} - attributes_in_class(machine)
        found += [attribute_variable(base, name)._replace(place="class") for name in names]
    variables |= {each.label: each for each in found}
    return [each for _, each in sorted(variables.items()) if each.is_data()]


def _global(module: Mapping[str, Any], name: str) -> Variable:
    return Variable(f"{module.get('__name__', '')}.{name}", module, name, owner_id=id(module))


def attribute_variable(owner: Any, name: str) -> Variable:
    """Return a variable of a module, a class or a function."""
    if type(owner) is ModuleType:
        return _global(vars(owner), name)
    return Variable(f"{owner.__name__}.{name}", vars(owner), name, owner_id=id(owner))


def _factories(kind: type) -> list[Variable]:
    """Return the default factories of a record, such as ``count().__next__``."""
    return [
        Variable(f"the default of {kind.__name__}.{name}", {name: factory}, name, owner_id=id(kind))
        for name, (_, factory) in declared_defaults(kind).items()
    ]
