"""Knows the functions whose results differ between members: clocks, random values, host names."""

from __future__ import annotations

import ast
import datetime
import functools
import os
import random
import secrets
import socket
import time
import uuid
from collections.abc import Container
from types import BuiltinFunctionType, FunctionType, MethodType
from typing import Any, Final

from consensus.machines.rules.functions import Function

_NOW: Final = "Use context.now() or context.time()"
_RANDOM: Final = "Use context.random() or context.uuid4()"
_ARGUMENT: Final = "Create the value in the caller, and pass it as an argument"

_ADVICE: Final[dict[Any, str]] = {
    # ``perf_counter`` and the CPU clocks are missing, because they serve for metrics.
    **dict.fromkeys([time.time, time.time_ns, time.monotonic, time.monotonic_ns], _NOW),
    **dict.fromkeys([datetime.datetime.now, datetime.datetime.utcnow], _NOW),
    **dict.fromkeys([datetime.datetime.today, datetime.date.today], _NOW),
    **dict.fromkeys([time.asctime, time.ctime, time.gmtime, time.localtime, time.strftime], _NOW),
    **{getattr(uuid, f"uuid{version}", uuid.uuid4): _RANDOM for version in (1, 4, 6, 7)},
    **dict.fromkeys([random.Random, random.SystemRandom], _RANDOM),
    **dict.fromkeys([os.urandom, os.getpid, socket.gethostname, secrets.randbelow], _ARGUMENT),
    **dict.fromkeys([secrets.token_bytes, secrets.token_hex, secrets.token_urlsafe], _ARGUMENT),
}
_HARMLESS_WITH: Final[dict[Any, int]] = {
    **dict.fromkeys([time.asctime, time.ctime, time.gmtime, time.localtime, random.Random], 1),
    time.strftime: 2,
}
"""With this many arguments, these get their time or seed from the caller."""
_BY_NAME: Final = {("django.utils.timezone", "now"): _NOW}
"""Functions of libraries that may not be installed."""


def host_value(value: Any, call: ast.Call | None) -> tuple[str, str] | None:
    """Return the name of such a function and its replacement; None for any other value.

    Without ``call``, the function is only passed on, so its arguments are not known.
    """
    count = len(call.args) + len(call.keywords) if call else 0
    while type(value) is functools.partial:
        count, value = count + len(value.args), value.func
    if type(value) not in (BuiltinFunctionType, FunctionType, MethodType, type):
        return None
    if type(value) is MethodType or type(value) is BuiltinFunctionType:
        generator = type(value.__self__)
        if issubclass(generator, random.Random):
            return value.__name__, _ARGUMENT if generator is random.SystemRandom else _RANDOM
        if type(value) is MethodType:
            return None
    if value in _HARMLESS_WITH:
        is_unknown = call is None or any(isinstance(each, ast.Starred) for each in call.args)
        if is_unknown or count >= _HARMLESS_WITH[value]:
            return None
    advice = _ADVICE.get(value) or _BY_NAME.get((value.__module__, value.__name__))
    return (value.__name__, advice) if advice else None


def is_unused_fallback(function: Function, node: ast.AST, given: Container[str]) -> bool:
    """Return whether a node runs only without a ``given`` value, as in ``at or now()``."""

    def is_given(test: ast.AST) -> bool | None:
        """Return the outcome of a test, if the given values decide it."""
        match test:
            case ast.Name(name) | ast.Attribute(ast.Name(), name) if name in given:
                return True
            case ast.Compare(value, [ast.IsNot()], [ast.Constant(None)]):
                return is_given(value)
            case ast.Compare(value, [ast.Is()], [ast.Constant(None)]) | ast.UnaryOp(
                ast.Not(), value
            ):
                return False if is_given(value) else None
        return None

    for parent, child in function.ancestors(node):
        match parent:
            case ast.BoolOp(ast.Or(), [first, *_]) if child is not first and is_given(first):
                return True
            case ast.If(test, body) | ast.IfExp(test, body) if child is not test:
                is_in_body = child in body if isinstance(body, list) else child is body
                if is_given(test) is (not is_in_body):
                    return True
    return False
