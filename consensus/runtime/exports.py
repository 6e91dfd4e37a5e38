"""Exports of a package that are imported on first use (PEP 562).

Python runs a package's ``__init__.py`` before any of its modules. With ordinary imports in that
file, a program that needs one module would load all of them.
"""

import sys
import typing
from collections.abc import Mapping, Sequence
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType


def export_lazily(package_name: str, exports: Mapping[str, str] | None = None) -> None:
    """Let a module import its exports and its submodules when they are first used.

    The module also imports the exports below ``if TYPE_CHECKING``, where type checkers, the API
    reference and PyInstaller find them. They are its ``__all__``, unless it has one.

    Args:
        package_name: its ``__name__``.
        exports: the names, separated by spaces, by the module that has them.
    """
    package = sys.modules[package_name]
    sources = {name: source for source, names in (exports or {}).items() for name in names.split()}
    vars(package).setdefault("__all__", sorted(sources))
    has_submodules = hasattr(package, "__path__")

    def get_attribute(name: str) -> object:
        if sources.get(name, package_name) != package_name:
            found = getattr(import_module(sources[name]), name)
            setattr(package, name, found)
            return found
        is_public = name.isidentifier() and not name.startswith("_")
        if has_submodules and is_public and find_spec(f".{name}", package_name):
            return import_module(f".{name}", package_name)
        raise AttributeError(f"module {package_name!r} has no attribute {name!r}")

    def list_attributes() -> list[str]:
        return sorted({*vars(package), *package.__all__})

    vars(package).update(__getattr__=get_attribute, __dir__=list_attributes)
    if any(f"{package_name}.{name}" in sources.values() for name in sources):
        package.__class__ = _ExportsFirst


def declare_types(module_name: str, types: Mapping[str, Sequence[str]]) -> None:
    """Let ``typing.get_type_hints`` resolve names that a module has not imported or defined.

    Each name becomes a forward reference, which imports the type when it is evaluated. The module
    can use such a name in annotations only.

    Args:
        module_name: the ``__name__`` of the module with the annotations.
        types: the names of the types by the module that has them.
    """
    for source, names in types.items():
        for name in names:
            expression = f"__import__('importlib').import_module({source!r}).{name}"
            setattr(sys.modules[module_name], name, typing.ForwardRef(expression))


class _ExportsFirst(ModuleType):
    """A package in which importing a submodule does not replace an export of the same name."""

    def __setattr__(self, name: str, value: object) -> None:
        if not (isinstance(value, ModuleType) and name in self.__all__):
            super().__setattr__(name, value)
