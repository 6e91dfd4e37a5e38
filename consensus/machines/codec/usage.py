"""How the methods of a machine's class use attributes, according to their bytecode."""

from __future__ import annotations

import dis
import functools
import inspect
import types
from collections.abc import Callable, Iterator
from typing import Any, Final, NamedTuple

from consensus.machines.codec.classes import own_bases

_CONSTRUCTORS: Final = (
    "__new__",
    "__init__",
    "__post_init__",
    "__attrs_post_init__",
    "__init_subclass__",
)


class Usage(NamedTuple):
    """Names of attributes."""

    initialized: set[str]
    """Constructors assign them to the instance."""
    through_class: set[str]
    """Other methods use them as in ``Shop.name``, ``cls.name`` or ``type(self).name``."""
    assigned: set[str]
    """Other methods assign them to some object."""
    named: set[str]
    """Other methods use them on some object."""


def _usage_of(machine: type) -> Usage:
    usage = Usage(set(), set(), set(), set())
    bases = own_bases(machine)
    classes = {"cls", "klass", "__class__", *(base.__name__ for base in bases)}
    methods = []
    for base in bases:
        for name, member in vars(base).items():
            for function in functions_of(member):
                if name not in _CONSTRUCTORS:
                    methods.append(function)
                    continue
                usage.initialized.update(
                    attribute
                    for operation, attribute, before in names_in(function.__code__)
                    if operation == "STORE_ATTR" and before[1:] == function.__code__.co_varnames[:1]
                )
    for function in methods:  # grows with the functions of the module that they call
        for operation, name, before in names_in(function.__code__):
            if operation == "LOAD_GLOBAL":
                methods += [
                    called
                    for called in functions_of(function.__globals__.get(name))
                    if called.__globals__ is function.__globals__ and called not in methods
                ]
            elif operation.endswith("_ATTR") and (
                before[1] in classes or before == ("type", "self")
            ):
                usage.through_class.add(name)
            if operation.endswith(("_ATTR", "_METHOD")):
                usage.named.add(name)
            if operation == "STORE_ATTR":
                usage.assigned.add(name)
    return usage


usage_of: Final[Callable[[type], Usage]] = functools.cache(_usage_of)


def functions_of(member: Any) -> list[types.FunctionType]:
    """Return the undecorated functions of a method or property; none for other values."""
    if type(member) is property:
        return functions_of(member.fget) + functions_of(member.fset)
    if type(member) in (types.FunctionType, classmethod, staticmethod):
        member = inspect.unwrap(member)
    return [member] if type(member) is types.FunctionType else []


def names_in(code: types.CodeType) -> Iterator[tuple[str, str, tuple[str, str]]]:
    """Yield each operation on a name, with the name and the two names before it."""
    before = ("", "")
    for instruction in dis.get_instructions(code):
        argument = instruction.argval
        if isinstance(argument, types.CodeType):
            yield from names_in(argument)
        elif instruction.opname.startswith(("LOAD_", "STORE_")):
            for name in argument if type(argument) is tuple else [argument]:
                name = name if type(name) is str else ""
                yield instruction.opname, name, before
                before = (before[1], name)
