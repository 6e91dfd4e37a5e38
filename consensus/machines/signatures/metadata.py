"""The key ``"meta"`` of a call: strings that a caller attaches to a command. It needs no codec.

The key directly precedes ``"method"``, which stays last. So these functions read and change only
the end of an encoded call, however large its arguments are.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from consensus.errors import InvalidCommand
from consensus.machines.signatures.tracing import TRACE_CONTEXT, TRACEPARENT, TRACESTATE
from consensus.runtime.logerrors import loggable

METADATA_BYTES_MAX: Final = 1024
"""For all names and values in UTF-8, apart from a valid ``TRACEPARENT``."""

METADATA_KEY: Final = ',"meta":{'
METADATA_MARK: Final = METADATA_KEY.encode()
"""Calls without these bytes have no metadata. Testing that first saves a function call."""

_METHOD_KEY: Final = ',"method":'
_STRING: Final = r'"(?:[ !#-\[\]-~]|\\["\\bfnrt]|\\u[0-9a-f]{4})*+"'
_PAIR: Final = f"{_STRING}:{_STRING}"
_AT_END: Final = re.compile(
    rf',"meta":(\{{{_PAIR}(?:,{_PAIR})*+\}}){_METHOD_KEY}{_STRING}\}}\Z'.encode()
)
"""An argument named "meta" does not match, because the brace of the arguments follows it. What
this matches is part of the log's meaning, and must never change."""
_END_BYTES: Final = 16 * 1024
"""More than metadata can take with JSON's escapes."""


def checked_metadata(metadata: Any) -> dict[str, str]:
    """Return a copy of a caller's metadata. The errors do not quote it.

    Raises:
        TypeError: it is not a mapping of strings.
        ValueError: it is too large, or has a reserved name.
    """
    if not isinstance(metadata, Mapping) or not all(
        isinstance(name, str) and isinstance(value, str) for name, value in metadata.items()
    ):
        raise loggable(
            TypeError("metadata must map strings to strings: convert other values with str()")
        )
    if "$" in metadata:  # the codec could read the object as a tagged value
        raise loggable(ValueError('the name "$" is reserved in metadata: use another name'))
    if (size := _size(metadata)) > METADATA_BYTES_MAX:
        raise loggable(
            ValueError(
                f"the metadata has {size} bytes, and at most {METADATA_BYTES_MAX} are allowed: "
                "pass larger values as arguments"
            )
        )
    return dict(metadata)


def with_trace_context(metadata: Mapping[str, str], trace: Mapping[str, str]) -> dict[str, str]:
    """Add a span's context to checked metadata, without ``TRACESTATE`` if that does not fit.

    ``TRACESTATE`` cannot be exempt from the limit, because members with release 0.12 count it.
    """
    merged = {**metadata, **trace}
    if TRACESTATE in trace and _size(merged) > METADATA_BYTES_MAX:
        return {**metadata, TRACEPARENT: trace[TRACEPARENT]}
    return merged


def with_metadata(call: bytes, metadata: Mapping[str, str]) -> bytes:
    """Add checked metadata to an encoded call that has none."""
    if not metadata:
        return call
    start, key, end = call.rpartition(_METHOD_KEY.encode())
    text = json.dumps(metadata, separators=(",", ":"))
    return b"".join([start, b',"meta":', text.encode(), key, end])


def keep_metadata(received: bytes, logged: bytes) -> bytes:
    """Add the metadata of a received call to its logged form; raise ``InvalidCommand`` if wrong."""
    try:
        return with_metadata(logged, checked_metadata(metadata_of(received)))
    except ValueError as error:
        raise InvalidCommand(str(error)) from None


def metadata_of(call: bytes) -> dict[str, str]:
    """Return the metadata that ``with_metadata`` has added; nothing for any other bytes."""
    found = _find(call)
    return json.loads(found[1]) if found else {}


def around_metadata(call: bytes) -> tuple[bytes, bytes] | None:
    """Return the bytes before and after the metadata in a call or its end; None if it has none."""
    found = _find(call)
    return (call[: found.start()], call[found.end(1) :]) if found else None


def without_trace_context(call: bytes) -> bytes | None:
    """Return a call without ``TRACEPARENT`` and ``TRACESTATE``, or None if it has no trace."""
    metadata = metadata_of(call)
    if metadata.pop(TRACEPARENT, None) is None or not (parts := around_metadata(call)):
        return None
    metadata.pop(TRACESTATE, None)
    return with_metadata(b"".join(parts), metadata)


def _size(metadata: Mapping[str, str]) -> int:
    counted = dict(metadata)
    if TRACE_CONTEXT.fullmatch(counted.get(TRACEPARENT, "")):
        del counted[TRACEPARENT]
    return len("".join([*counted, *counted.values()]).encode(errors="surrogatepass"))


def _find(call: bytes) -> re.Match[bytes] | None:
    start = call.rfind(METADATA_MARK, -_END_BYTES)
    return _AT_END.match(call, start) if start >= 0 else None
