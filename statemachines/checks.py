"""Checks of arguments, which may be any JSON value."""

from __future__ import annotations

import json
import math
from typing import Any, Final

from consensus.errors import Refused

NAME_BYTES_MAX: Final = 256
"""Longest name of a lock, owner, service or worker, in bytes of UTF-8."""

DEPTH_MAX: Final = 32
"""Deepest nesting of lists and objects in a value."""

TTL_MS_MAX: Final = 24 * 3600 * 1000
"""Longest time to live: a day."""

DELAY_MS_MAX: Final = 366 * TTL_MS_MAX
"""Longest delay of a job, and longest interval of a periodic task."""


def check_text(what: str, value: Any, bytes_max: int = NAME_BYTES_MAX) -> str:
    """Return ``value`` if it is text of 1 to ``bytes_max`` bytes.

    Raises:
        Refused: it is not; the message begins with ``what``.
    """
    if not isinstance(value, str):
        raise Refused(f"{what} must be text, not {type(value).__name__}")
    try:
        size = len(value.encode())
    except UnicodeEncodeError:
        raise Refused(f"{what} must be text that UTF-8 can hold") from None
    if not 1 <= size <= bytes_max:
        raise Refused(f"{what} must have 1 to {bytes_max} bytes, not {size}")
    return value


def check_integer(what: str, value: Any, lowest: int, highest: int) -> int:
    """Return ``value`` if it is a whole number from ``lowest`` to ``highest``.

    Raises:
        Refused: it is not; the message begins with ``what``.
    """
    if isinstance(value, bool) or not isinstance(value, int):
        raise Refused(f"{what} must be a whole number, not {type(value).__name__}")
    if not lowest <= value <= highest:
        shown = value if value.bit_length() <= 256 else f"a number of {value.bit_length()} bits"
        raise Refused(f"{what} must be between {lowest} and {highest}, not {shown}")
    return value


def check_ttl_ms(what: str, value: Any) -> int:
    """Return ``value`` if it is a time to live in milliseconds, 1 to ``TTL_MS_MAX``.

    Raises:
        Refused: it is not.
    """
    return check_integer(what, value, 1, TTL_MS_MAX)


def check_value(what: str, value: Any, bytes_max: int) -> str:
    """Return ``value`` as canonical JSON, which is equal for equal values.

    Machines keep values in this form, so that no caller can change the state through a result.

    Raises:
        Refused: it is longer than ``bytes_max``, nests deeper than ``DEPTH_MAX``, or contains NaN
            or infinity.
    """
    level = [value]
    depth = 0
    while level:  # not recursive, because of Python's recursion limit
        if depth > DEPTH_MAX:
            raise Refused(f"{what} nests deeper than {DEPTH_MAX} levels")
        below: list[Any] = []
        for item in level:
            if isinstance(item, dict):
                below.extend(item.values())
            elif isinstance(item, list):
                below.extend(item)
            elif isinstance(item, float) and not math.isfinite(item):
                raise Refused(f"{what} holds {item}, which JSON does not have")
        level = below
        depth += 1
    text = json.dumps(value, sort_keys=True, separators=(",", ":"))
    if len(text) > bytes_max:
        raise Refused(f"{what} must take at most {bytes_max} bytes as JSON, not {len(text)}")
    return text
