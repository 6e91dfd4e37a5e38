"""The code of a machine: which functions belong to it, and what they name."""

from __future__ import annotations

import contextlib
import functools
import inspect
import sysconfig
from collections.abc import Iterable, Iterator, Mapping
from types import CodeType, FunctionType, ModuleType
from typing import Any

from consensus.machines.codec.classes import own_bases


def _package(module: str | None) -> str:
    return (module or "").partition(".")[0]


@functools.cache
def _library_paths() -> tuple[str, ...]:
    return (sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib"))


def is_own_code(module: Mapping[str, Any], machine: type) -> bool:
    """Return whether a module, given by its globals, is of the program and not of a library."""
    package = _package(module.get("__name__"))
    if any(package == _package(kind.__module__) for kind in own_bases(machine)):
        return True
    path = module.get("__file__")
    if not path or package == "consensus":
        return False
    return not (path.startswith(_library_paths()) or "-packages/" in path)


def own_functions(machine: type, names: Iterable[str] | None = None) -> list[FunctionType]:
    """Return some or all methods of a machine, and the program's functions that they name."""
    classes = own_bases(machine)

    def attributes(wanted: Iterable[str]) -> list[Any]:
        return [vars(kind)[name] for name in wanted for kind in classes if name in vars(kind)]

    pending = attributes(names or [name for kind in classes for name in vars(kind)])
    found: dict[FunctionType, None] = {}
    for value in pending:  # grows with the functions that are found
        if type(value) is property:
            pending += [value.fget, value.fset]
        elif type(value) in (FunctionType, staticmethod, classmethod):
            function = inspect.unwrap(value)
            is_new = type(function) is FunctionType and function not in found
            if is_new and is_own_code(function.__globals__, machine):
                found[function] = None
                pending += [*attributes(_names(function.__code__)), *referenced_values(function)]
    return list(found)


def referenced_values(function: FunctionType) -> Iterator[Any]:
    """Yield the global and enclosing variables that a function names, also as ``module.name``."""
    names = _names(function.__code__)
    for cell in function.__closure__ or ():
        with contextlib.suppress(ValueError):  # not assigned yet
            yield cell.cell_contents
    for value in map(function.__globals__.get, names):
        yield value
        if type(value) is ModuleType:
            yield from map(vars(value).get, names)


def _names(code: CodeType) -> list[str]:
    inner = [each for each in code.co_consts if isinstance(each, CodeType)]
    return [*code.co_names, *(name for each in inner for name in _names(each))]
