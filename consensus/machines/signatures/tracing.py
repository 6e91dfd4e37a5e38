"""OpenTelemetry spans for calls, and for commands on each member.

Raftyard uses OpenTelemetry only if the program has imported it. Spans have no arguments, results,
exception messages or baggage. An error in the program's tracing setup never changes the outcome of
a call: on a member it would otherwise halt the state machine.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
import os
import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

from consensus.errors import Refused
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

API: Final = "opentelemetry.trace"
"""Callers look for this name in ``sys.modules`` first, which is all that other programs pay."""
PROVIDER: Final = "_TRACER_PROVIDER"
"""The variable of ``API`` that is None until the program sets a tracer provider. Callers read it
next, because FastAPI imports ``API`` in every program, and the public functions are much slower."""
TRACING_VARIABLE: Final = "RAFTYARD_TRACING"
"""With the value 0, a process creates no spans and sends no trace context."""

TRACEPARENT: Final = "traceparent"
TRACE_CONTEXT: Final = re.compile(r"00-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})")
"""The value of ``TRACEPARENT`` in W3C Trace Context: the trace, the parent span and flags."""
TRACESTATE: Final = "tracestate"

_SYSTEM: Final = {"rpc.system.name": "raftyard", "rpc.system": "raftyard"}
"""OpenTelemetry has deprecated the second name, but users' dashboards may depend on it."""


@functools.cache
def _api() -> Any:
    """Return the module ``API``, or None. The import waits for another thread that has begun it."""
    if os.environ.get(TRACING_VARIABLE) != "0":
        with contextlib.suppress(ImportError):  # ``sys.modules`` can have None to block a package
            return importlib.import_module(API)
    return None


@functools.cache
def _tracer() -> Any:
    """Return a tracer that follows the global provider, even if the program sets it later."""
    return _api().get_tracer("raftyard")


def is_recording() -> Any:
    """Return whether the caller is in a span that is being recorded."""
    return (api := _api()) and api.get_current_span().is_recording()


@contextlib.contextmanager
def call_span(name: str) -> Iterator[dict[str, str]]:
    """Enclose a call with all its attempts; yield the metadata that continues the trace."""
    with open_span(name, None, {"rpc.method": name}) as span:
        ids = span.get_span_context()
        parent = f"00-{ids.trace_id:032x}-{ids.span_id:016x}-{ids.trace_flags:02x}"
        state = {TRACESTATE: ids.trace_state.to_header()} if ids.trace_state else {}
        try:
            yield {TRACEPARENT: parent, **state} if span.is_recording() else {}
        except Exception as error:
            if not isinstance(error, Refused):
                note_error(span, type(error).__name__)
            raise


def parent_in(metadata: Mapping[str, str]) -> Any:
    """Return the OpenTelemetry context of a command's caller, or None."""
    found = TRACE_CONTEXT.fullmatch(metadata.get(TRACEPARENT, ""))
    if not (found and (api := _api())):
        return None
    trace_id, span_id, flags = (int(each, 16) for each in found.groups())
    state = api.TraceState.from_header([metadata.get(TRACESTATE, "")])
    ids = api.SpanContext(
        trace_id, span_id, is_remote=True, trace_flags=api.TraceFlags(flags), trace_state=state
    )
    return api.set_span_in_context(api.NonRecordingSpan(ids)) if ids.is_valid else None


@contextlib.contextmanager
def open_span(name: str, parent: Any, attributes: dict[str, Any]) -> Iterator[Any]:
    """Enclose a caller's work in a span, or with a result of ``parent_in`` a member's work."""
    api = _api()
    span, kind = api.INVALID_SPAN, api.SpanKind.CLIENT if parent is None else api.SpanKind.SERVER
    with _ignoring_errors():
        span = _tracer().start_span(name, parent, kind, _SYSTEM | attributes)
    try:
        with api.use_span(span, record_exception=False, set_status_on_exception=False):
            yield span
    finally:
        with _ignoring_errors():
            span.end()


def note_error(span: Any, name: str) -> None:
    """Mark a span as failed with the name of an exception's class."""
    span.set_attribute("error.type", name)
    span.set_status(_api().Status(_api().StatusCode.ERROR))


@contextlib.contextmanager
def _ignoring_errors() -> Iterator[None]:
    """Enclose a call that runs the program's sampler or span processors."""
    try:
        yield
    except Exception as error:
        _warn_once(type(error).__name__)


@functools.cache
def _warn_once(error: str) -> None:
    log.warning("a span was lost, because a sampler or span processor has failed", error=error)
