"""Exports of a package that are imported on first use (PEP 562).

Python runs a package's ``__init__.py`` before any of its modules. With ordinary imports in that
file, a program that needs one module would load all of them.
"""

import sys
from importlib import import_module
from importlib.util import find_spec
from types import ModuleType


def export_lazily(package_name: str, *sources: str) -> None:
    """Make the names in a package's ``__all__``, and its submodules, available as attributes.

    Args:
        package_name: the package's ``__name__``.
        sources: relative names of the modules that define the exports. They are imported in this
            order until one has the requested name, so dependencies come first.
    """
    package = sys.modules[package_name]

    def get_attribute(name: str) -> object:
        is_module = name.isidentifier() and name[0] != "_" and find_spec(f".{name}", package_name)
        if name in package.__all__ and (not is_module or f".{name}" in sources):
            for source in sources:
                names = vars(import_module(source, package_name))
                if name in names:
                    setattr(package, name, names[name])
                    return names[name]
        elif is_module:
            return import_module(f".{name}", package_name)
        raise AttributeError(f"module {package_name!r} has no attribute {name!r}")

    def list_attributes() -> list[str]:
        return sorted({*vars(package), *package.__all__})

    vars(package).update(__getattr__=get_attribute, __dir__=list_attributes)
    if any(f".{name}" in sources for name in package.__all__):
        package.__class__ = _ExportsFirst


class _ExportsFirst(ModuleType):
    """A package in which importing a submodule does not replace an export of the same name."""

    def __setattr__(self, name: str, value: object) -> None:
        if not (isinstance(value, ModuleType) and name in self.__all__):
            super().__setattr__(name, value)
