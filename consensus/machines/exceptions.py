"""Exceptions of a machine's methods: which ones reach the caller, and how they are created there.

A caller creates only built-in exceptions and those that the machine's code names. A received name
never causes an import.
"""

from __future__ import annotations

import builtins
import contextlib
import dis
import errno
import functools
import inspect
import sys
from collections.abc import Iterator, Mapping
from types import ModuleType, TracebackType
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consensus.errors import CommandFailed, ConsensusError, Refused, StorageError
from consensus.machines.code import is_own_code, own_functions, referenced_values
from consensus.machines.codec.classes import own_bases
from consensus.machines.signatures import MethodTable

_ALWAYS_OF_ONE_MEMBER: Final = (MemoryError, StorageError)
_OF_THE_SYSTEM: Final = (OSError, RecursionError, ImportError, SystemError)
_STORAGE_MODULES: Final = frozenset({"lmdb", "sqlite3", "dbm"})
_RESOURCE_ERRNOS: Final = (
    *(errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS),
    *(errno.EMFILE, errno.ENFILE, errno.ENOMEM),
)
_NOT_CREATED: Final = (ConsensusError, StopIteration, StopAsyncIteration, BaseExceptionGroup)
"""A caller would mistake these for errors of the group or the end of a loop, or cannot make one."""
_BUILT_IN_ATTRIBUTES: Final = ("errno", "strerror", "filename", "sqlite_errorcode")


def depends_on_member(error: BaseException, machine: type, ordinary: tuple[type, ...] = ()) -> bool:
    """Return whether an error, or one of its causes, may occur on one member only."""
    cause: BaseException | None = error
    seen = set()
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        if isinstance(cause, ZoneInfoNotFoundError):  # its cause is a failed import
            return not _has_time_zones()
        modules = {kind.__module__.partition(".")[0] for kind in type(cause).__mro__}
        of_storage = modules & _STORAGE_MODULES and not isinstance(cause, ordinary)
        if isinstance(cause, _ALWAYS_OF_ONE_MEMBER) or of_storage:
            return True
        if is_system_error(cause, machine):
            return True
        cause = cause.__cause__ or cause.__context__
    return False


def _has_time_zones() -> bool:
    with contextlib.suppress(ZoneInfoNotFoundError):
        return bool(ZoneInfo("Europe/Berlin"))
    return False


def is_system_error(error: BaseException, machine: type) -> bool:
    """Return whether the system raised an error, and not a ``raise`` in the program's code."""
    if not isinstance(error, _OF_THE_SYSTEM):
        return False
    if getattr(error, "errno", None) in _RESOURCE_ERRNOS:
        return True
    # The standard library also reports some invalid arguments as an OSError.
    is_invalid = type(error) is OSError and error.errno in (None, errno.EOVERFLOW)
    if is_invalid or type(error).__name__ == "BadGzipFile":
        return False
    last: TracebackType | None = error.__traceback__
    if last is None:  # created as the cause of another exception
        return False
    while last.tb_next is not None:
        last = last.tb_next
    frame = last.tb_frame
    raised = frame.f_code.co_code[last.tb_lasti] == dis.opmap["RAISE_VARARGS"]
    return not (raised and is_own_code(frame.f_globals, machine))


def describe_exception(error: BaseException, table: MethodTable) -> dict[str, Any]:
    """Return an exception as JSON, without the values that have unsupported types."""
    names = [*vars(error), *(name for name in _BUILT_IN_ATTRIBUTES if getattr(error, name, None))]
    for kind in type(error).__mro__:
        if "__slots__" in vars(kind):
            names += [name for name, each in vars(kind).items() if inspect.ismemberdescriptor(each)]
    values = {}
    for name in ("args", *names):
        with contextlib.suppress(Exception):
            values[name] = table.codec.dumps(getattr(error, name))
    return {"classes": [kind.__name__ for kind in type(error).__mro__[:-3]], "values": values}


def create_exception(
    base: Refused | CommandFailed, description: Mapping[str, Any], table: MethodTable
) -> Exception:
    """Return the described exception as an instance of its own class and of that of ``base``.

    If the machine's code does not name the class, the nearest base class is used.
    """
    known = _known_bases(table.machine)
    for name in description["classes"]:
        if name in known:
            with contextlib.suppress(Exception):  # such as a class that allows no subclasses
                return _instance(known[name], base, description["values"], table)
    return base


def _instance(
    kind: type[Exception],
    base: Refused | CommandFailed,
    texts: Mapping[str, str],
    table: MethodTable,
) -> Exception:
    values = {"args": (getattr(base, "message", str(base)),), **vars(base)}
    for name, text in texts.items():
        if not name.startswith("__"):
            with contextlib.suppress(Exception):  # a value of a class that this program lacks
                values[name] = table.codec.loads(text)
    if isinstance(base, CommandFailed):
        return _new_failure(kind, {**values, "_text": str(base)})
    if not issubclass(kind, Refused):
        raise TypeError("another class of the same name")
    return _new(kind, values)


def _new(kind: type[Exception], values: Mapping[str, Any]) -> Exception:
    """Create an exception without ``__init__``, whose parameters are unknown."""
    error = kind.__new__(kind)
    for name, value in values.items():
        with contextlib.suppress(AttributeError):  # a property
            BaseException.__setattr__(error, name, value)
    return error


def _new_failure(kind: Any, values: Mapping[str, Any]) -> Exception:
    return _new(_failure_class(kind), values)


@functools.lru_cache(maxsize=1024)
def _failure_class(kind: type[Exception]) -> type[Exception]:
    """Return a subclass of ``kind`` and ``CommandFailed``, with the text of the latter."""
    namespace = {
        "__module__": kind.__module__,
        "__qualname__": kind.__qualname__,
        "__str__": lambda self: vars(self).get("_text") or kind.__str__(self),
        "__reduce__": lambda self: (_new_failure, (kind, {"args": self.args, **vars(self)})),
    }
    return type(kind.__name__, (kind, CommandFailed), namespace)


@functools.lru_cache(maxsize=256)
def _known_bases(machine: type) -> dict[str, type[Exception]]:
    return {
        value.__name__: value
        for value in _named_values(machine)
        # Not isinstance, which would evaluate lazy objects such as the request of a web framework.
        if issubclass(type(value), type)
        and issubclass(value, Exception)
        and not issubclass(value, _NOT_CREATED)
    }


def _named_values(machine: type) -> Iterator[Any]:
    """Yield what a machine's code can name. Of classes with equal names, the last one counts."""
    modules = [sys.modules.get(kind.__module__) for kind in reversed(own_bases(machine))]
    declared = [value for module in modules if module for value in list(vars(module).values())]
    for value in declared:
        if type(value) is ModuleType:
            yield from list(vars(value).values())
    yield from vars(builtins).values()
    yield from declared
    for kind in reversed(own_bases(machine)):
        yield from vars(kind).values()
    for function in own_functions(machine):
        yield from referenced_values(function)
