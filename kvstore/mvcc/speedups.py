"""Selects the C versions of functions that run once for each key.

The Python functions define the behaviour. A C version handles undamaged data of the usual form,
and calls its Python function for everything else. The extension is optional; the environment
variable ``RAFTYARD_NO_EXTENSIONS`` disables it.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from importlib import import_module
from types import ModuleType
from typing import Any, Final, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])


def _load() -> ModuleType | None:
    if os.environ.get("RAFTYARD_NO_EXTENSIONS"):
        return None
    try:
        return import_module("kvstore.mvcc._speedups")
    except ImportError:
        return None


EXTENSION: Final = _load()


def accelerated(function: Function) -> Function:
    """Return the C version of a function, if there is one; it takes positional arguments only."""
    return function if EXTENSION is None else EXTENSION.bind(function.__name__, function)
