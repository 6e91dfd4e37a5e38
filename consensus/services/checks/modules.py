"""Compares the variables of a program's modules before and after a command.

No snapshot or hash contains these variables, so nothing else notices that a command keeps data in
them. The search of the source finds only direct changes, and nothing in compiled code. This
comparison needs no knowledge of the code: it takes a *picture* of the objects that the modules
hold, runs the command, and looks at the same objects again.

Another thread may change a variable meanwhile, and the variable may be a cache, so a change leads
only to a warning. Taking a picture must not run the program's code.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import io
import itertools
import operator
import random
import re
import sqlite3
import sys
import zlib
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from types import BuiltinMethodType, MethodType, MethodWrapperType, ModuleType, SimpleNamespace
from typing import Any, Final, NamedTuple

from consensus.codec import SCALARS
from consensus.codec.kinds.classes import own_bases
from consensus.codec.kinds.modules import has_stable_commands
from consensus.codec.kinds.records import caches_of, fields_of, stored_attributes
from consensus.codec.state.children import BASE_CONTAINERS, ends_of
from consensus.machines.source.code import names_in, own_functions
from consensus.machines.source.whole_code import whole_code_of
from consensus.machines.state.attributes import first_values_in_class
from consensus.services.checks.opaque import holds_no_data
from consensus.services.checks.variables import (
    NOT_VARIABLES,
    Variable,
    attribute_variable,
    is_own_class,
    is_watched_code,
)

OBJECTS_MAX: Final = 10_000
"""A picture ends here. It begins with the machine's classes and modules."""
_ITEMS_MAX: Final = 1000
"""Of a larger collection, only the length and both ends are compared."""
_BYTES_MAX: Final = 65_536
_FACTS: Final[dict[type, Callable[[Any], Any]]] = {
    itertools.count: repr,
    random.Random: random.Random.getstate,
    io.StringIO: io.StringIO.tell,
    io.BytesIO: io.BytesIO.tell,
    sqlite3.Connection: operator.attrgetter("total_changes"),
    **{type(iter(each)): operator.length_hint for each in (range(0), [0], (0,), "a")},
}
"""These objects change without referring to other objects."""
_CYTHON_SCOPE: Final = "__pyx_scope"
"""The type of a compiled closure begins like this."""
_IS_LOCAL: Final = re.compile("LOAD_CONST|_FAST")
"""Finds the operations on constants and local variables."""
_BOUND: Final = (BuiltinMethodType, MethodType, MethodWrapperType)


class _Look(NamedTuple):
    """What an object holds: a value to compare, and objects to compare by their identity."""

    fact: Any
    inside: list[Any]


class Picture:
    """The variables of a program and the objects in them, at one moment."""

    def __init__(self, program: ProgramModules) -> None:
        self._program = program
        self._owners: list[tuple[Any, dict[str, Any]]] = []
        self._objects: list[tuple[Any, str, Any, _Look]] = []
        """Each object with the owner and the name of the first variable that leads to it."""
        seen: set[int] = set()
        pending: deque[tuple[Any, str, Any]] = deque((it, "", it) for it in program.roots())
        while pending and len(seen) < OBJECTS_MAX:
            owner, name, value = pending.popleft()
            if type(value) in SCALARS or id(value) in seen:
                continue
            seen.add(id(value))
            with contextlib.suppress(Exception):  # another thread may change or close it
                if _is_owner(value):
                    if (variables := program.variables_of(value)) is not None:
                        self._owners.append((value, variables))
                        pending += ((value, key, each) for key, each in variables.items())
                        pending += ((value, "", each) for each in _homes_of(value))
                elif (look := program.look_at(value)) is not None:
                    self._objects.append((owner, name, value, look))
                    pending += ((owner, name, each) for each in (*look.inside, type(value)))

    def changed(self) -> Iterator[Variable]:
        """Yield the variables that have changed since the picture was taken."""
        program = self._program
        for owner, before in self._owners:
            for name, value in (program.variables_of(owner) or {}).items():
                old = before.get(name, before)
                if old is value or _is_owner(value) or type(old).__name__ == "lazy_import":
                    continue
                if name in before or name in program.names:
                    yield _variable(owner, name)
                else:  # the name may come from a call, so it must not be logged
                    label = f"a dynamic attribute of {owner.__name__}"
                    yield _variable(owner, name)._replace(label=label)
        for owner, name, value, (fact, inside) in self._objects:
            with contextlib.suppress(Exception):
                now = program.look_at(value)
                is_same = now and (now.fact, len(now.inside)) == (fact, len(inside))
                if now and not (is_same and all(map(operator.is_, now.inside, inside))):
                    yield _variable(owner, name)


class ProgramModules:
    """Knows which modules belong to a machine's program, and how to look into their objects.

    ``stored`` names the class attributes that snapshots store. A snapshot misses only a change of
    an object that such an attribute shares with its first value, so that value stands for it.
    """

    def __init__(self, machine: type, commands: Collection[str], stored: Collection[str]) -> None:
        self.machine = machine
        firsts = first_values_in_class(machine)
        self._stored = {name: firsts.get(name) for name in stored}
        self.bases = [it for it in own_bases(machine) if not has_stable_commands(it.__module__)]
        functions = own_functions(machine, commands) if self.bases and commands else []
        uses = (use for each in functions for use in names_in(each.__code__))
        self.names = {name for operation, name, _ in uses if not _IS_LOCAL.search(operation)}
        self.names |= whole_code_of(machine._raftyard_methods).names  # type: ignore[attr-defined]
        """The names in the commands. They include the modules that a command imports."""
        self._is_own = functools.cache(self._judge_module)
        self._way_to_look = functools.lru_cache(maxsize=1024)(self._choose_way_to_look)

    def roots(self) -> list[Any]:
        return [*self.bases, *filter(None, map(sys.modules.get, sorted(self.names)))]

    def _judge_module(self, name: str) -> bool:
        namespace = getattr(sys.modules.get(name), "__dict__", {"__name__": name})
        return not has_stable_commands(name) and is_watched_code(namespace, self.machine)

    def variables_of(self, owner: Any) -> dict[str, Any] | None:
        """Return the variables of a module, class or function; None for those of a library."""
        is_module = issubclass(type(owner), ModuleType)
        if not self._is_own(owner.__name__ if is_module else owner.__module__):
            return None
        variables = vars(owner).copy()
        if issubclass(type(owner), type):
            if owner in self.bases:
                variables |= {k: it for k, it in self._stored.items() if k in variables}
            elif not is_own_class(owner, self.machine, is_watched_code):
                return None
            else:  # a snapshot has the value that a descriptor keeps for a field
                fields = [
                    it for it in fields_of(owner) if hasattr(type(variables.get(it)), "__set__")
                ]
                variables = {k: it for k, it in variables.items() if k not in fields}
        elif not is_module:
            variables |= _held_by(owner)
        elif owner.__name__ == "__main__" and "globals" not in self.names:
            # A script's own statements run while the commands do, and change its variables.
            variables = {k: it for k, it in variables.items() if k in self.names or _is_owner(it)}
        return {k: it for k, it in variables.items() if not str(k).startswith(NOT_VARIABLES)}

    def look_at(self, value: Any) -> _Look | None:
        """Return what an object holds; None if it holds no data."""
        kind: Any = type(value)
        return self._way_to_look(kind)(value)

    def _choose_way_to_look(self, kind: type) -> Callable[[Any], _Look | None]:
        if kind in _FACTS:
            return lambda value: _Look(_FACTS[kind](value), [])
        if issubclass(kind, BASE_CONTAINERS):
            return _look_at_collection
        if kind in _BOUND:
            return lambda value: _Look(None, [value.__self__])
        is_scope = kind.__name__.startswith(_CYTHON_SCOPE)
        if is_scope or kind in (classmethod, staticmethod, property, functools.partial):
            return _look_at_references
        if kind is SimpleNamespace or is_own_class(kind, self.machine, is_watched_code):
            return functools.partial(_look_at_attributes, caches=caches_of(kind))
        return (lambda _: None) if holds_no_data(kind) else _look_at_references


def _is_owner(value: Any) -> bool:
    """Return whether a value is a module, a class or a function, which may be compiled."""
    return issubclass(type(value), ModuleType | type) or "__globals__" in vars(type(value))


def _homes_of(owner: Any) -> list[Any]:
    """Return the module and the bases of a class or function."""
    if issubclass(type(owner), ModuleType):
        return []
    return [sys.modules.get(owner.__module__), *getattr(owner, "__bases__", ())]


def _held_by(function: Any) -> dict[str, Any]:
    """Return the default values and the enclosing variables of a function."""
    code = function.__code__
    positional = reversed(code.co_varnames[: code.co_argcount])
    held = dict(zip(positional, reversed(function.__defaults__ or ()), strict=False))
    held |= function.__kwdefaults__ or {}
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=False):
        with contextlib.suppress(ValueError):  # not assigned yet
            held[name] = cell.cell_contents
    for each in gc.get_referents(function):
        if type(each).__name__.startswith(_CYTHON_SCOPE):  # Cython keeps no names
            held["closure"] = each
    return held


def _variable(owner: Any, name: str) -> Variable:
    if issubclass(type(owner), ModuleType | type) or name in vars(owner):
        return attribute_variable(owner, name)
    return Variable(f"{name} in {owner.__qualname__}", {}, name, owner_id=id(owner))


def _look_at_collection(value: Any) -> _Look:
    base: Any = next(each for each in type(value).__mro__ if each in BASE_CONTAINERS)
    if base.__len__(value) > _ITEMS_MAX:
        return _Look(*ends_of(value))
    return _Look(None, [*base.__iter__(value), *(dict.values(value) if base is dict else ())])


def _look_at_attributes(value: Any, caches: Collection[str]) -> _Look:
    attributes: Mapping[str, Any] = stored_attributes(value)
    names = [name for name in attributes if name not in caches]
    return _Look(names, [attributes[name] for name in names])


def _look_at_references(value: Any) -> _Look:
    """Look into an object of a library, such as a queue or an array."""
    with contextlib.suppress(TypeError, ValueError, BufferError), memoryview(value) as data:
        return _Look((data.nbytes, data.nbytes <= _BYTES_MAX and zlib.crc32(data.tobytes())), [])
    with contextlib.suppress(AttributeError):  # Python creates the dictionary on its first use
        object.__getattribute__(value, "__dict__")
    # A generator refers to its module's variables, which have their own place in the picture.
    inside = gc.get_referents(value)
    return _Look(None, [it for it in inside if type(it) is not dict or "__builtins__" not in it])
