"""The checking mode: names the call that breaks a rule for commands and queries.

Each command also runs on a copy of the machine, and the state is hashed before and after each call.
The cost of a call therefore grows with the state.
"""

from __future__ import annotations

import contextlib
import reprlib
import zlib
from collections.abc import Callable, Mapping
from contextvars import copy_context
from typing import Any

from consensus.machines.adapter import Adapter, adapter_of
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.outcomes.results import ErrorResult, dump_result
from consensus.machines.running import RunningCommand
from consensus.machines.signatures.encoding import Call, decode_call
from consensus.machines.signatures.signatures import Method
from consensus.machines.state.attributes import copy_state, put_back
from consensus.problems import Code, Problem
from consensus.runtime.logrepeats import logging_once
from consensus.services.checks.hashing import complete_steps
from consensus.services.checks.problems import ReportProblem
from consensus.statemachine import run_steps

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
    with logging_once() as runs:
        copy_hashes, copy_outcome = _run_on_copy(adapter, running, call)
        runs.is_second = True
        result = adapter.commands.run(running, method, arguments, call)
    after = hashes_of(adapter)
    name = f"{type(adapter.machine).__name__}.{method.name}"
    if before and after:
        checksums = [zlib.crc32(b"".join(each.values())) for each in (before, after)]
        trace(running.entry.index, name, *checksums)
    if names := differing_parts(after, copy_hashes):
        difference = f"left different values in {names}"
    elif copy_outcome != _outcome(adapter, running, result):
        difference = "had different results or events"
    else:
        return result
    mistake = f"at index {running.entry.index} is not deterministic: two runs {difference}"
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
        if names := differing_parts(before, hashes_of(adapter)):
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
    adapter.for_copy(twin).indexes.indexed_attributes = adapter.indexes.indexed_attributes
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


def differing_parts(one: Mapping[str, bytes] | None, other: Mapping[str, bytes] | None) -> str:
    """Return the names of the attributes whose hashes differ."""
    if one is None or other is None:
        return ""
    names = sorted({name for name, _ in one.items() ^ other.items()})
    return ", ".join(name or "the state" for name in names)
