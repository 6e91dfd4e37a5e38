"""Ways to shorten the imports at the start of a program, and the lazy imports of Python 3.15."""

from __future__ import annotations

import gc
import sys
import types
from collections.abc import Iterator
from contextlib import contextmanager
from pkgutil import resolve_name
from typing import Any, Final

_LAZY_IMPORT: Final = getattr(types, "LazyImportType", None)


def resolve_lazy(value: Any) -> Any:
    """Return the value of a module's variable, whose ``__dict__`` may have a lazy import for it.

    Python replaces a lazy import at its first use, which happens at another time in each process.
    An import that fails stays as it is.
    """
    if type(value) is not _LAZY_IMPORT:
        return value
    try:
        return value.resolve()
    except Exception:
        return value


def variables_of(module: types.ModuleType | None) -> dict[str, Any]:
    """Return the variables of a module, with the values of its lazy imports."""
    variables = dict(getattr(module, "__dict__", {}))
    return {name: resolve_lazy(value) for name, value in variables.items()}


@contextmanager
def permanent_objects() -> Iterator[None]:
    """Exempt the objects that exist at the end of the block from garbage collection."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        if was_enabled:
            gc.enable()


@contextmanager
def hidden_module(name: str) -> Iterator[None]:
    """Let imports of an optional dependency fail during the block, unless it is loaded already."""
    if name in sys.modules:
        yield
        return
    sys.modules[name] = None  # type: ignore[assignment]
    try:
        yield
    finally:
        del sys.modules[name]


class _Deferred(types.ModuleType):
    """Stands for a module or for something in it, which it imports when it is called."""

    def __getattr__(self, name: str) -> _Deferred:
        if name.startswith("__"):
            raise AttributeError(name)
        return _Deferred(f"{self.__name__}.{name}")

    def __call__(self, *args: Any, **options: Any) -> Any:
        return resolve_name(self.__name__)(*args, **options)


@contextmanager
def deferred_modules(package: str, *modules: str) -> Iterator[None]:
    """Let imports in the block get stand-ins for a package and its modules, unless it is loaded.

    That suits code that only calls their functions and classes, and does so after the block.
    """
    names = [] if package in sys.modules else [package, *(f"{package}.{it}" for it in modules)]
    sys.modules.update({name: _Deferred(name) for name in names})
    try:
        yield
    finally:
        for name in names:
            del sys.modules[name]
