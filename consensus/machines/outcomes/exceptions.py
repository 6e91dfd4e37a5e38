"""Exceptions of a machine's methods: which ones reach the caller, and how they are created there.

A caller creates only built-in exceptions and those that the machine's code names. A received name
never causes an import.
"""

from __future__ import annotations

import builtins
import contextlib
import dis
import enum
import errno
import functools
import inspect
import sys
import traceback
from collections.abc import Iterator, Mapping
from types import ModuleType, TracebackType
from typing import Any, Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from consensus.codec.current import active_release
from consensus.codec.kinds.classes import own_bases
from consensus.errors import (
    CommandFailed,
    ConsensusError,
    Refused,
    StorageError,
    UncertainError,
    UniqueViolation,
)
from consensus.machines.signatures.signatures import MethodTable
from consensus.machines.source.code import (
    is_own_code,
    is_shipped_code,
    own_functions,
    referenced_values,
)
from consensus.runtime.behaviours import (
    COMPILED_PROGRAMS,
    HIDDEN_HOST_ERRORS,
    OWN_DISTRIBUTION,
    TIME_ZONE_VOTES,
)
from consensus.runtime.imports import variables_of
from consensus.runtime.system.installed import is_compiled
from consensus.runtime.zones import is_unknown_name, lacks_zone

_OF_THE_SYSTEM: Final = (OSError, RecursionError, ImportError, SystemError)
_DATABASE_MODULES: Final = frozenset({"lmdb", "sqlite3", "dbm"})
"""Their errors are uncertain for a class that declares no ``uncertain_errors``. Released programs
rely on that: a member that returned such an error of its own disk would differ from the others."""
_RESOURCE_ERRNOS: Final = (
    *(errno.ENOSPC, errno.EDQUOT, errno.EIO, errno.EROFS),
    *(errno.EMFILE, errno.ENFILE),
)
_NOT_CREATED: Final = (ConsensusError, StopIteration, StopAsyncIteration, BaseExceptionGroup)
"""A caller would mistake these for errors of the group or the end of a loop, or cannot make one."""
_BUILT_IN_ATTRIBUTES: Final = ("errno", "strerror", "filename")


class Origin(enum.IntEnum):
    """Where the cause of a command's exception is. A later one takes precedence."""

    COMMAND = enum.auto()
    """In the command or its arguments: every member gets the exception, and so does the caller."""
    UNCERTAIN = enum.auto()
    """There or in this member's host: the members vote."""
    HOST = enum.auto()
    """In this member's host: the member halts."""


class RolledBack(Exception):
    """The last command in a batch caused the store to roll back the whole transaction.

    That command fails, and the earlier commands in the batch are run again.

    Args:
        reason: the error to report to the command's caller, or None if the command has already
            raised it.
    """

    def __init__(self, reason: Exception | None = None) -> None:
        self.reason = reason


def origin_of(error: BaseException, machine: type, ordinary: tuple[type, ...] = ()) -> Origin:
    """Return the origin of an error and its causes; ``ordinary`` are errors of the command."""
    origin = Origin.UNCERTAIN if is_zone_error(error) else Origin.COMMAND
    seen = set()
    is_handled = False
    cause: BaseException | None = error
    while cause is not None and id(cause) not in seen:
        seen.add(id(cause))
        # The cause of an unknown zone is a failed import, which says nothing about the host.
        if TIME_ZONE_VOTES.applies_in(active_release()) and is_unknown_name(cause):
            return origin
        if isinstance(cause, ZoneInfoNotFoundError):
            return origin if _has_time_zones() else Origin.HOST
        own = _own_origin(cause, machine, ordinary)
        if own is Origin.HOST or not is_handled:
            origin = max(origin, own)
        is_handled |= _handles_context(cause)
        cause = cause.__cause__ or cause.__context__
    return origin


def is_zone_error(error: BaseException) -> bool:
    """Return whether the members must vote because this host lacks a time zone.

    That includes an error which the command has replaced: it takes the name for a mistyped one.
    """
    return TIME_ZONE_VOTES.applies_in(active_release()) and lacks_zone(error)


def hidden_failure(error: BaseException, machine: Any, place: str) -> Exception | None:
    """Decide how to fail the running command when a library would swallow a callback's error.

    Args:
        error: the exception that the application's callback raised.
        machine: the class of a ``DurableMethodMachine``.
        place: a description of the callback.

    Returns:
        None if the error occurs on every member. Otherwise, the exception to raise. It halts the
        member or starts a failure vote, just as if the command itself had raised ``error``.
    """
    origin = origin_of(error, machine, machine.ordinary_errors)
    if origin is Origin.COMMAND or not HIDDEN_HOST_ERRORS.applies_in(active_release()):
        return None
    kind = StorageError if origin is Origin.HOST else UncertainError
    detail = f": {error}" if isinstance(error, ImportError) else ""  # others may quote values
    failure = kind(f"{place} raised {type(error).__name__}{detail}")
    failure.__cause__ = error
    return failure


def _handles_context(error: BaseException) -> bool:
    """Return whether ``raise ... from None`` has made an earlier error one of the command.

    Only the program decides that. The framework uses ``from None`` to keep values out of messages,
    and itself handles only the ``RecursionError`` of a value that nests too deeply.
    """
    if not error.__suppress_context__ or error.__cause__ is not None:
        return False
    if not HIDDEN_HOST_ERRORS.applies_in(active_release()) or isinstance(
        error.__context__, RecursionError
    ):
        return True
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return not (frames and frames[-1].f_globals.get("__name__", "").startswith("consensus."))


def _own_origin(error: BaseException, machine: type, ordinary: tuple[type, ...]) -> Origin:
    if isinstance(error, StorageError):
        return Origin.HOST
    if is_system_error(error, machine):
        is_host = isinstance(error, ImportError) or getattr(error, "errno", 0) in _RESOURCE_ERRNOS
        return Origin.HOST if is_host else Origin.UNCERTAIN
    of_library = _is_declared_uncertain(error, machine) and not isinstance(error, ordinary)
    if of_library or isinstance(error, MemoryError | UncertainError):
        return Origin.UNCERTAIN
    return Origin.COMMAND


def _is_declared_uncertain(error: BaseException, machine: Any) -> bool:
    if (declared := machine._raftyard_options.uncertain_errors) is not None:
        return isinstance(error, declared)
    modules = {kind.__module__.partition(".")[0] for kind in type(error).__mro__}
    return not modules.isdisjoint(_DATABASE_MODULES)


def _has_time_zones() -> bool:
    with contextlib.suppress(ZoneInfoNotFoundError):
        return bool(ZoneInfo("Europe/Berlin"))
    return False


def is_system_error(error: BaseException, machine: type) -> bool:
    """Return whether the system raised an error, and not a ``raise`` in the program's code."""
    if not isinstance(error, _OF_THE_SYSTEM):
        return False
    if getattr(error, "errno", None) in (*_RESOURCE_ERRNOS, errno.ENOMEM):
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
    frame, release = last.tb_frame, active_release()
    if is_compiled(frame.f_globals) and COMPILED_PROGRAMS.applies_in(release):
        # A function in C has no frame, so its errors end here too. They have an errno, except for
        # the TimeoutError of a socket.
        has_no_errno = isinstance(error, OSError) and error.errno is None
        raised = has_no_errno and type(error) is not TimeoutError
    else:
        raised = frame.f_code.co_code[last.tb_lasti] == dis.opmap["RAISE_VARARGS"]
    is_own = is_shipped_code if OWN_DISTRIBUTION.applies_in(release) else is_own_code
    return not (raised and is_own(frame.f_globals, machine))


def _field_names(error: BaseException) -> list[str]:
    names = [*vars(error), *(name for name in _BUILT_IN_ATTRIBUTES if getattr(error, name, None))]
    for kind in type(error).__mro__:
        if "__slots__" in vars(kind):
            names += [
                name for name, each in vars(kind).copy().items() if inspect.ismemberdescriptor(each)
            ]
    return ["args", *names]


def describe_exception(error: BaseException, table: MethodTable) -> dict[str, Any]:
    """Return an exception as JSON, without the values that have unsupported types."""
    values = {}
    for name in _field_names(error):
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

    def reduce(error: Exception) -> tuple[Any, ...]:
        values = {
            name: getattr(error, name) for name in _field_names(error) if hasattr(error, name)
        }
        return _new_failure, (kind, values)

    namespace = {
        # The text begins with the name of ``kind``, so a traceback names the other base.
        "__module__": CommandFailed.__module__,
        "__qualname__": CommandFailed.__qualname__,
        "__str__": lambda self: vars(self).get("_text") or kind.__str__(self),
        "__reduce__": reduce,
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
    declared = [value for module in modules for value in variables_of(module).values()]
    for value in declared:
        if type(value) is ModuleType:
            yield from list(vars(value).values())
    yield from vars(builtins).copy().values()
    yield UniqueViolation  # a table raises it, even if the code does not name it
    yield from declared
    for kind in reversed(own_bases(machine)):
        yield from vars(kind).copy().values()
    for function in own_functions(machine):
        yield from referenced_values(function)
