"""Tells the objects of libraries that may hold data from those that hold none.

The second kind changes in ordinary use, so it is left out when modules are compared.
"""

from __future__ import annotations

import datetime
import enum
import io
from types import EllipsisType, ModuleType, NoneType, NotImplementedType
from typing import Any, Final

from consensus.codec.kinds.modules import package_of
from consensus.services.checks.variables import LOGGING_CLASSES
from consensus.statemachine import StateMachine

_CLASSES: Final = (
    *(NoneType, EllipsisType, NotImplementedType, ModuleType, enum.Enum, BaseException),
    *(datetime.tzinfo, io.TextIOWrapper, StateMachine, *LOGGING_CLASSES),
)
_MODULES: Final = frozenset(
    {"_thread", "threading", "asyncio", "_asyncio", "concurrent", "socket", "selectors"}
    | {"multiprocessing.synchronize", "_contextvars"}
    | {"structlog", "loguru", "prometheus_client", "opentelemetry", "statsd", "datadog"}
    | {"__future__", "typing", "typing_extensions", "_struct", "string", "json", "decimal"}
    | {"consensus", "attr", "dataclasses", "django", "msgspec", "pydantic", "pydantic_core"}
    | {"jinja2.environment", "jinja2.sandbox", "jsonschema", "babel.numbers", "babel.dates"}
)
"""Locks, loggers, metrics, and objects that only describe or convert values."""


def holds_no_data(kind: Any) -> bool:
    """Return whether the instances of a library's class are immutable, or are only tools."""
    module = getattr(kind, "__module__", None)
    return (
        kind is object
        or issubclass(kind, _CLASSES)
        or kind.__hash__ not in (None, object.__hash__)
        or _is_like_function(kind)
        or (type(module) is str and not _MODULES.isdisjoint([module, package_of(module)]))
    )


def _is_like_function(kind: type) -> bool:
    """An object that can be closed, such as an SQLite connection, is more than a function."""
    names = {name for base in kind.__mro__ for name in ("__call__", "close") if name in vars(base)}
    return names == {"__call__"}
