"""The program's own modules that a machine uses by name, as in ``models.Change``."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import CodeType, FunctionType, ModuleType

from consensus.runtime.imports import resolve_lazy, variables_of
from consensus.runtime.system.installed import distribution_with


def package_of(module: str | None) -> str:
    """Return the top-level package in a module's name."""
    return (module or "").partition(".")[0]


def has_stable_commands(module: str | None) -> bool:
    """Return whether a module's package promises that its commands never change their meaning."""
    return getattr(sys.modules.get(package_of(module)), "RAFTYARD_STABLE_COMMANDS", False) is True


def is_in_distribution(module: str, kind: type) -> bool:
    """Return whether a module was installed together with the module of a class."""
    if package_of(module) == "consensus" or has_stable_commands(kind.__module__):
        return False
    home = getattr(sys.modules.get(kind.__module__), "__dict__", {})
    return module in distribution_with(home).modules


def imported_modules(machine: type) -> list[ModuleType]:
    """Return the imported modules that all releases since 0.5 count as the program's own."""
    return _imported(machine, _is_beside)


def shipped_modules(machine: type) -> list[ModuleType]:
    """Return ``imported_modules``, and those that are installed or have no source."""

    def is_own(module: ModuleType, home: ModuleType) -> bool:
        return _is_beside(module, home, in_any_form=True) or (
            is_in_distribution(module.__name__, machine)
            and not has_stable_commands(module.__name__)
        )

    return _imported(machine, is_own)


def _imported(machine: type, is_own: Callable[[ModuleType, ModuleType], bool]) -> list[ModuleType]:
    """Return the modules of the program that the module of a class has imported.

    A package gains an attribute whenever any code imports one of its modules. So that all processes
    get the same result, ``app.models`` counts only if a function here contains the name ``models``.
    """
    home = sys.modules.get(machine.__module__)
    if home is None or has_stable_commands(machine.__module__):
        return []
    values = [*variables_of(home).values(), *vars(machine).values()]
    functions = [inspect.unwrap(value) for value in values if type(value) is FunctionType]
    codes = [function.__code__ for function in functions if type(function) is FunctionType]
    names = sorted({name for code in codes for name in _names_in(code)})
    pending = list(map(vars(home).get, names)) if "__path__" in vars(home) else values
    found: list[ModuleType] = []
    for value in map(resolve_lazy, pending):  # grows with the attributes of the modules
        if type(value) is ModuleType and value not in found and is_own(value, home):
            found.append(value)
            pending.extend(map(vars(value).get, names))
    return found


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if type(constant) is CodeType:
            yield from _names_in(constant)


def _is_beside(module: ModuleType, home: ModuleType, *, in_any_form: bool = False) -> bool:
    """Return whether a module is in the package of ``home``, or else in the folder of its file."""
    package = package_of(module.__name__)
    if home.__package__ or "." in home.__name__:
        return package == package_of(home.__package__ or home.__name__)
    home_file = vars(home).get("__file__")
    if not home_file or package == "consensus" or has_stable_commands(package):
        return False
    folder = Path(home_file).resolve().parent
    is_there = (folder / package).is_dir() or (folder / f"{package}.py").is_file()
    if in_any_form and (file := vars(module).get("__file__")):
        is_there |= module.__name__ == package and Path(file).resolve().parent == folder
    return is_there and not folder.name.endswith("-packages")
