"""Notices when a program reads a clock, random numbers or other facts of its host.

A profile function sees the calls of one thread. It sees neither the arguments of a built-in
function nor the calls that compiled code makes, so three cases have rules of their own: functions
such as ``time.gmtime``, default factories, and a ``partial`` in a global variable. The last needs a
trace function, so it is not found under a debugger or a measurement of coverage.
"""

from __future__ import annotations

import contextlib
import datetime
import dis
import functools
import inspect
import itertools
import math
import os
import random
import secrets
import socket
import sys
import time
import uuid
import weakref
from collections.abc import Callable, Container, Iterator
from types import CodeType, FrameType
from typing import Any, Final

from consensus.codec.kinds.modules import has_stable_commands, package_of
from consensus.group.checks.factories import CREATORS, assigned_factories, validated_factories
from consensus.machines.source.code import is_own_code

_NOW: Final = "use context.now() or context.time()"
_RANDOM: Final = "use context.random() or context.uuid4()"
_ARGUMENT: Final = "pass the value as an argument"

_CLOCKS: Final = "time", "monotonic", "perf_counter", "process_time", "thread_time", "clock_gettime"
_TIME_POSITIONS: Final[dict[Any, int]] = {
    **dict.fromkeys([time.asctime, time.ctime, time.gmtime, time.localtime], 0),
    time.strftime: 1,
}
"""These functions read the clock unless they get the argument at this position."""
_FUNCTIONS: Final[dict[str, list[Any]]] = {
    _NOW: [
        *(getattr(time, clock + unit, time.time) for clock in _CLOCKS for unit in ("", "_ns")),
        *_TIME_POSITIONS,
        *(datetime.datetime.now, datetime.datetime.utcnow, datetime.datetime.today),
        *(datetime.date.today, os.times),
    ],
    _RANDOM: [
        *(getattr(uuid, f"uuid{version}", uuid.uuid4) for version in (1, 4, 6, 7)),
        *(random.random, random.getrandbits),
    ],
    _ARGUMENT: [
        *(os.urandom, os.getpid, socket.gethostname),
        *(secrets.token_bytes, secrets.token_hex, secrets.token_urlsafe),
    ],
}
"""Functions whose results differ between members, also where two runs in a row agree."""
_ADVICE: Final = {
    getattr(each, "__code__", each): advice
    for advice, functions in _FUNCTIONS.items()
    for each in functions
}
_PASSING_PACKAGES: Final = frozenset(
    {"email", "gzip", "http", "mailbox", "random", "tarfile", "uuid", "xmlrpc", "zipfile"}
)
"""They put such results into their own, unlike ``logging`` or ``threading``."""
_LOGGING_MODULES: Final = (
    *("logging.", "structlog.", "loguru._handler."),
    *("sentry_sdk.client.", "sentry_sdk.scope."),
)
"""They call the program's handlers, formatters and filters, whose results no command gets."""
_GC_CALLBACK_KEYS: Final = frozenset({"generation", "collected", "uncollectable"})
_GLOBAL_GENERATOR: Final = random.random.__self__  # type: ignore[attr-defined]


@contextlib.contextmanager
def watch_calls(machine: type, events_max: float = math.inf) -> Iterator[list[str]]:
    """Collect such calls of the machine's program, each with its place, unless a profiler runs.

    Args:
        machine: its modules are the program.
        events_max: the watch ends after so many calls and returns, because it slows them.
    """
    mistakes: list[str] = []
    places: set[str] = set()
    without_partials: set[CodeType] = set()
    events = itertools.count()

    def note(caller: FrameType | None, name: str, advice: str) -> None:
        while caller and _package(caller) in _PASSING_PACKAGES and not _is_own(caller, machine):
            name = caller.f_code.co_name
            caller = caller.f_back
        if caller is None or not _is_own(caller, machine) or _is_incidental(caller):
            return
        # One call can match twice, as ``uuid4`` does with the ``urandom`` inside it.
        if (place := _place(caller, machine)) not in places:
            places.add(place)
            mistakes.append(f"is not deterministic: it called {name}() at {place}; {advice}")

    def note_function(caller: FrameType | None, function: Any) -> None:
        if advice := _advice_for(function):
            note(caller, function.__name__, advice)

    def watch_partials(frame: FrameType) -> None:
        if frame.f_code.co_name == "__init__":
            for factory in assigned_factories(frame):
                note_function(frame.f_back, _function_of(factory))
        if frame.f_code in without_partials:
            return
        if not (clocks := _partial_clocks(frame)):
            without_partials.add(frame.f_code)
        elif sys.gettrace() in (None, _trace_nothing):
            _trace_loads(frame, clocks, lambda name: note_function(frame, clocks[name]))

    def watch(frame: FrameType, event: str, value: Any) -> None:
        code = frame.f_code
        if next(events) > events_max:
            sys.setprofile(None)
        elif event == "c_call":
            if (advice := _ADVICE.get(value)) and not _is_given_a_time(frame, value):
                note(frame, value.__name__, advice)
        elif event == "call":
            if advice := _RANDOM if _uses_global_generator(frame) else _ADVICE.get(code):
                note(frame.f_back, code.co_name, advice)
            watch_partials(frame)
        elif event == "return" and code.co_name in CREATORS and _package(frame) == "pydantic":
            for factory in validated_factories(frame, value):
                note_function(frame.f_back, _function_of(factory))

    with contextlib.ExitStack() as stack:
        if sys.getprofile() is None:
            stack.callback(_end_tracing)
            stack.callback(sys.setprofile, None)
            sys.setprofile(watch)
        yield mistakes


def _package(frame: FrameType) -> str:
    return package_of(frame.f_globals.get("__name__"))


def _is_own(frame: FrameType, machine: type) -> bool:
    return is_own_code(frame.f_globals, machine) and not has_stable_commands(_package(frame))


def _is_incidental(frame: FrameType | None) -> bool:
    """Return whether a frame runs during the command, but returns no result to it.

    If such code does change the state, the comparison of two runs can still detect that.
    """
    if isinstance(sys.exception(), GeneratorExit):  # the cleanup of an unfinished generator
        return True
    while frame is not None and _package(frame) != "consensus":
        is_logging = f"{frame.f_globals.get('__name__')}.".startswith(_LOGGING_MODULES)
        if is_logging or _is_interruption(frame):
            return True
        frame = frame.f_back
    return False


def _is_interruption(frame: FrameType) -> bool:
    """Return whether the interpreter called a function as a finalizer, callback or signal handler.

    On the stack, such a call looks as if the interrupted code had made it. Callbacks can be any
    callable, so they are recognized by the argument that the interpreter passes to them.
    """
    if frame.f_code.co_name == "__del__":
        return True
    names, rest, _, values = inspect.getargvalues(frame)
    arguments: list[Any] = [values.get(name) for name in names]
    if rest and type(values.get(rest)) is tuple:
        arguments += values[rest]
    return any(
        (type(each) is FrameType and each is frame.f_back)  # a signal handler
        or (type(each) is dict and each.keys() >= _GC_CALLBACK_KEYS)
        or (issubclass(type(each), weakref.ref) and weakref.ref.__call__(each) is None)
        for each in arguments
    )


def _place(frame: FrameType, machine: type) -> str:
    """Return "file:line". For generated code, such as a dataclass's, it is that of the caller."""
    while frame.f_code.co_filename.startswith("<"):
        if frame.f_back is None or not _is_own(frame.f_back, machine):
            break
        frame = frame.f_back
    return f"{frame.f_code.co_filename}:{frame.f_lineno}"


def _uses_global_generator(frame: FrameType) -> bool:
    return frame.f_globals is vars(random) and frame.f_locals.get("self") is _GLOBAL_GENERATOR


def _is_given_a_time(caller: FrameType, function: Any) -> bool:
    """Return whether a call may have a time. Its instruction has the number of arguments."""
    if function not in _TIME_POSITIONS:
        return False
    operation, count = caller.f_code.co_code[caller.f_lasti : caller.f_lasti + 2]
    return dis.opname[operation] not in ("CALL", "PRECALL") or count > _TIME_POSITIONS[function]


def _function_of(factory: Any) -> Any:
    """Return the function that a ``partial`` calls, unless that passes it a time."""
    if type(factory) is not functools.partial:
        return factory
    with contextlib.suppress(TypeError):  # it cannot be hashed
        if len(factory.args) > _TIME_POSITIONS.get(factory.func, math.inf):
            return None
    return factory.func


def _advice_for(function: Any) -> str | None:
    with contextlib.suppress(TypeError):  # it cannot be hashed
        return _ADVICE.get(getattr(function, "__code__", function))
    return None


def _partial_clocks(frame: FrameType) -> dict[str, Any]:
    """Return the global ``partial`` objects of clocks that a function names, with their clocks."""
    values = {name: frame.f_globals.get(name) for name in frame.f_code.co_names}
    partials = {name: it for name, it in values.items() if type(it) is functools.partial}
    functions = {name: _function_of(each) for name, each in partials.items()}
    # With further arguments, a function of ``_TIME_POSITIONS`` may read no clock.
    return {k: it for k, it in functions.items() if _advice_for(it) and it not in _TIME_POSITIONS}


def _trace_loads(frame: FrameType, names: Container[str], loaded: Callable[[str], None]) -> None:
    """Call ``loaded`` when a running function loads one of these global variables."""
    places = {
        each.offset: each.argval
        for each in dis.get_instructions(frame.f_code)
        if each.opname == "LOAD_GLOBAL" and each.argval in names
    }

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        if event == "opcode" and frame.f_lasti in places:
            loaded(places[frame.f_lasti])
        return trace

    sys.settrace(_trace_nothing)
    frame.f_trace = trace
    frame.f_trace_opcodes = True


def _trace_nothing(*_: object) -> None:
    """Enable the trace functions of single frames."""


def _end_tracing() -> None:
    if sys.gettrace() is _trace_nothing:
        sys.settrace(None)
