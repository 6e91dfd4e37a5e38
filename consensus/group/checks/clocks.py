"""Notices when a program reads a clock, random numbers or other facts of its host.

A profile function sees the calls of one thread. It sees neither the arguments of a built-in
function nor the calls that compiled code makes, so two cases have rules of their own: functions
such as ``time.gmtime``, and the default factories of pydantic.
"""

from __future__ import annotations

import contextlib
import datetime
import dis
import enum
import itertools
import math
import os
import random
import secrets
import socket
import sys
import time
import uuid
from collections.abc import Iterable, Iterator
from types import FrameType
from typing import Any, Final

from consensus.codec.kinds.models import is_model
from consensus.codec.kinds.modules import has_stable_commands, package_of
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
_MODEL_CREATORS: Final = frozenset(
    {"__init__", "model_construct", "model_validate", "model_validate_json"}
    | {"model_validate_strings", "validate_python", "validate_json", "validate_strings"}
)
_SEARCHED_VALUES_MAX: Final = 1000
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
    events = itertools.count()

    def note(caller: FrameType | None, name: str, advice: str) -> None:
        while caller and _package(caller) in _PASSING_PACKAGES and not _is_own(caller, machine):
            name = caller.f_code.co_name
            caller = caller.f_back
        # One call can match twice, as ``uuid4`` does with the ``urandom`` inside it.
        if caller and _is_own(caller, machine) and (place := _place(caller, machine)) not in places:
            places.add(place)
            mistakes.append(f"is not deterministic: it called {name}() at {place}; {advice}")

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
        elif event == "return" and code.co_name in _MODEL_CREATORS:
            for factory in _used_factories(frame, value):
                if advice := _advice_for(factory):
                    note(frame.f_back, factory.__name__, advice)

    with contextlib.ExitStack() as stack:
        if sys.getprofile() is None:
            stack.callback(sys.setprofile, None)
            sys.setprofile(watch)
        yield mistakes


def _package(frame: FrameType) -> str:
    return package_of(frame.f_globals.get("__name__"))


def _is_own(frame: FrameType, machine: type) -> bool:
    return is_own_code(frame.f_globals, machine) and not has_stable_commands(_package(frame))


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


def _advice_for(factory: Any) -> str | None:
    with contextlib.suppress(TypeError):  # it cannot be hashed
        return _ADVICE.get(getattr(factory, "__code__", factory))
    return None


def _used_factories(frame: FrameType, result: Any) -> Iterator[Any]:
    """Yield the default factories that a function of pydantic has called for its result."""
    if _package(frame) != "pydantic":
        return
    for model in _created_models(dict(frame.f_locals), result):
        fields_set = getattr(model, "__pydantic_fields_set__", None)  # unset after an error
        if fields_set is None:
            continue
        for name, field in type(model).model_fields.items():
            if name not in fields_set and field.default_factory:
                yield getattr(field.default_factory, "func", field.default_factory)


def _created_models(variables: dict[str, Any], result: Any) -> list[Any]:
    """Return the models that are certainly new. One that was passed in got its defaults earlier."""
    own = variables.get("self")
    inputs = _values_in(map(variables.get, ("data", "obj", "object", "root", "values")))
    if len(inputs) > _SEARCHED_VALUES_MAX or any(map(_may_hide_models, inputs)):
        return [own] if is_model(type(own)) else []
    given = set(map(type, inputs))
    found = _values_in([result, own])
    return [each for each in found if is_model(type(each)) and type(each) not in given]


def _may_hide_models(value: Any) -> bool:
    if type(value) in (dict, list, tuple, str, bytes) or is_model(type(value)):
        return False
    has_parts = isinstance(value, Iterable) or hasattr(value, "__dict__")
    return has_parts and not isinstance(value, enum.Enum)


def _values_in(values: Iterable[Any]) -> list[Any]:
    """Return some values, and those in their models, dictionaries and sequences, up to a limit."""
    found = list(values)
    for value in itertools.islice(found, _SEARCHED_VALUES_MAX):  # grows with the inner values
        parts = vars(value) if is_model(type(value)) else value
        if type(parts) is dict:
            found += itertools.islice(parts.values(), _SEARCHED_VALUES_MAX)
        elif type(parts) in (list, tuple):
            found += parts[:_SEARCHED_VALUES_MAX]
    return found
