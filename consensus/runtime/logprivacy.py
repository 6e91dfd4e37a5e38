"""Keeps arguments and stored values away from the tools that receive log events.

structlog, loguru, rich and Sentry print the variables of every frame that they can reach. They
reach frames through an exception's traceback, through the callers and globals of those frames, and
through the stack of the logging call. ``Logger`` uses this module to close each of these paths.
"""

from __future__ import annotations

import contextlib
import functools
import sys
import traceback
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from types import FrameType, FunctionType, TracebackType
from typing import Any, Final

from consensus.runtime.logerrors import RELATED_DEPTH_MAX, loggable_summary

_IS_LOGGING: Final = ContextVar("raftyard_is_logging", default=False)
"""True while handlers process one of the library's events."""


class MessageWithheld(Exception):
    """Replaces an exception in a log; the message is the type of that exception."""


@contextlib.contextmanager
def without_user_data(fields: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield a copy of an event's fields that the block can pass to any handler."""
    safe = dict(fields)
    if (error := safe.pop("exc_info", None)) is not None:
        safe["exc_info"] = _redacted(error)
    _hide_stack_from_sentry()
    token = _IS_LOGGING.set(True)
    try:
        yield safe
    finally:
        _IS_LOGGING.reset(token)


def _redacted(error: BaseException, depth: int = RELATED_DEPTH_MAX) -> MessageWithheld:
    """Return an exception with the type names, files and lines of ``error`` and its causes.

    It has no reference to ``error`` or its frames, and ``loggable_summary`` replaces the message
    and notes. The first exception of a group takes the place of its cause.
    """
    copy = MessageWithheld(loggable_summary(error))
    for frame, line in reversed([*traceback.walk_tb(error.__traceback__)]):
        empty = _empty_frame(frame, max(line or 0, 0))
        copy.__traceback__ = TracebackType(copy.__traceback__, empty, empty.f_lasti, empty.f_lineno)
    cause = error.exceptions[0] if isinstance(error, BaseExceptionGroup) else error.__cause__
    if depth and cause is not None:
        copy.__cause__ = _redacted(cause, depth - 1)
    elif depth and error.__context__ is not None and not error.__suppress_context__:
        copy.__context__ = _redacted(error.__context__, depth - 1)
    return copy


def _template() -> Iterator[None]:
    yield


def _empty_frame(original: FrameType, line: int) -> FrameType:
    """Return a frame at the same place, without variables.

    It belongs to a generator that never starts, because the frame of a call links to its caller.
    """
    code = _template.__code__.replace(
        co_filename=original.f_code.co_filename,
        co_name=original.f_code.co_name,
        co_qualname=original.f_code.co_qualname,
        co_firstlineno=line,
    )
    generator = FunctionType(code, {"__name__": original.f_globals.get("__name__")})()
    frame: FrameType = generator.gi_frame
    return frame


def _hide_stack_from_sentry() -> None:
    """Keep Sentry, if the program uses it, from adding the current stack to the library's events.

    Its option ``attach_stacktrace`` does that, with variables, for events without an exception.
    """
    scope = sys.modules.get("sentry_sdk.scope")
    if register := getattr(scope, "add_global_event_processor", None):
        _register_once(register)


@functools.cache
def _register_once(register: Any) -> None:
    register(_without_stack)


def _without_stack(event: dict[str, Any], hint: object) -> dict[str, Any]:
    if _IS_LOGGING.get():
        event["threads"] = {"values": []}  # Sentry would fill in a missing entry
    return event
