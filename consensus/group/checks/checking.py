"""The checking mode: names the call that breaks a rule for commands and queries.

Each command also runs on a copy of the machine, and the state is hashed before and after each call.
The cost of a call therefore grows with the state.
"""

from __future__ import annotations

import contextlib
import datetime
import os
import random
import reprlib
import secrets
import socket
import sys
import time
import uuid
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextvars import copy_context
from types import FrameType
from typing import Any, Final

from consensus.group.checks.hashing import complete_steps
from consensus.group.checks.problems import ReportProblem
from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.calls.encoding import Call, decode_call
from consensus.machines.calls.signatures import Method
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.outcomes.results import ErrorResult, dump_result
from consensus.machines.running import RunningCommand
from consensus.machines.source.code import is_own_code
from consensus.machines.state.attributes import copy_state, put_back
from consensus.problems import Code, Problem
from consensus.statemachine import run_steps

_NOW: Final = "use context.now() or context.time()"
_RANDOM: Final = "use context.random() or context.uuid4()"
_ARGUMENT: Final = "pass the value as an argument"
_FUNCTIONS: Final[Mapping[str, list[Any]]] = {
    _NOW: [
        *(time.time, time.time_ns, datetime.date.today),
        *(datetime.datetime.now, datetime.datetime.utcnow, datetime.datetime.today),
    ],
    _RANDOM: [uuid.uuid1, uuid.uuid4, random.random, random.getrandbits],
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
_GLOBAL_GENERATOR: Final = random.random.__self__  # type: ignore[attr-defined]


Trace = Callable[[int, str, int, int], None]
"""Receives the index and name of a command, and checksums of the state before and after it."""


def run_command(
    adapter: MethodAdapter,
    report: ReportProblem,
    trace: Trace,
    result_of_mistake: Callable[[Any, AssertionError], Any],
    running: RunningCommand,
    method: Method,
    arguments: dict[str, Any],
    call: Call,
) -> Any:
    """Run a command and check it; a broken rule is an ``AssertionError``."""
    shown = ", ".join(f"{name}={_short_text(value)}" for name, value in arguments.items())
    before = hashes_of(adapter)
    copy_hashes, copy_outcome = _run_on_copy(adapter, running, call)
    with _watch_calls(type(adapter.machine)) as mistakes:
        result = adapter.commands.run(running, method, arguments, call)
    after = hashes_of(adapter)
    name = f"{type(adapter.machine).__name__}.{method.name}"
    if before and after:
        checksums = [zlib.crc32(b"".join(each.values())) for each in (before, after)]
        trace(running.entry.index, name, *checksums)
    if names := _differing(after, copy_hashes):
        mistakes.append(f"is not deterministic: two runs left different values in {names}")
    elif copy_outcome != _outcome(adapter, running, result):
        mistakes.append("is not deterministic: two runs had different results or events")
    if type(result) is ErrorResult and (names := _differing(before, after)):
        mistakes.append(
            f"raised after it had changed {names}: raise before the first change, or use "
            "@command(atomic=True)"
        )
    if not mistakes:
        return result
    mistake = f"at index {running.entry.index} {mistakes[0]}"
    # A problem quotes no arguments.
    report(f"mistake in {method.name}", Problem(Code.RULE_BROKEN, f"{name} {mistake}", [name]))
    error = AssertionError(f"{name}({shown}) {mistake}" if shown else f"{name} {mistake}")
    return result_of_mistake(result, error)


def _short_text(value: Any) -> str:
    try:
        return reprlib.repr(value)
    except Exception:  # such as an integer with thousands of digits; it must not halt the member
        return "..."


def run_query(
    adapter: MethodAdapter, report: ReportProblem, method: Method, run: Callable[[], Any]
) -> Any:
    """Run a query; raise ``AssertionError`` if it changes the state."""
    before = hashes_of(adapter)
    try:
        return run()
    finally:
        if names := _differing(before, hashes_of(adapter)):
            name = f"{type(adapter.machine).__name__}.{method.name}"
            mistake = f"{name} is a query, but changed {names}"
            report(f"mistake in {method.name}", Problem(Code.RULE_BROKEN, mistake, [name]))
            raise AssertionError(mistake)


def hashes_of(adapter: Adapter) -> Mapping[str, bytes] | None:
    """Return the hashes of a machine in memory; None if its state cannot be stored."""
    with contextlib.suppress(Exception):
        return dict(run_steps(complete_steps(run_steps(adapter.hash_steps()))))
    return None


def _run_on_copy(adapter: MethodAdapter, original: RunningCommand, call: Call) -> tuple[Any, Any]:
    """Return the hashes and the outcome of a command that runs on a copy of the machine."""
    kind = type(adapter.machine)
    twin = object.__new__(kind)
    adapter.for_copy(twin)
    saved = copy_state(adapter.machine, twin)
    put_back(twin, saved._replace(in_class=copy_state(twin).in_class))
    running = original.repetition(twin)
    method, arguments = adapter.table.resolve(decode_call(running.entry.command))
    try:
        result = copy_context().run(adapter.commands.run, running, method, arguments, call)
        return hashes_of(adapter_of(twin)), _outcome(adapter, running, result)
    finally:
        put_back(twin, saved)  # for the attributes that are kept in the class


def _outcome(adapter: MethodAdapter, running: RunningCommand, result: Any) -> Any:
    return type(result) is ErrorResult or dump_result(result, adapter.table.codec), running.events


def _differing(one: Mapping[str, bytes] | None, other: Mapping[str, bytes] | None) -> str:
    if one is None or other is None:
        return ""
    names = sorted({name for name, _ in one.items() ^ other.items()})
    return ", ".join(name or "the state" for name in names)


@contextlib.contextmanager
def _watch_calls(machine: type) -> Iterator[list[str]]:
    """Collect the program's calls of clocks and random numbers, unless a profiler runs."""
    mistakes: list[str] = []

    def watch(frame: FrameType, event: str, function: Any) -> None:
        caller, advice, name = frame.f_back, None, frame.f_code.co_name
        if event == "c_call":
            caller, advice, name = frame, _ADVICE.get(function), function.__name__
        elif event == "call":
            advice = _ADVICE.get(frame.f_code)
            if frame.f_globals is vars(random) and frame.f_locals.get("self") is _GLOBAL_GENERATOR:
                advice = _RANDOM
        if advice and caller and is_own_code(caller.f_globals, machine):
            place = f"{caller.f_code.co_filename}:{caller.f_lineno}"
            mistakes.append(f"is not deterministic: it called {name}() at {place}; {advice}")

    with contextlib.ExitStack() as stack:
        if sys.getprofile() is None:
            stack.callback(sys.setprofile, None)
            sys.setprofile(watch)
        yield mistakes
