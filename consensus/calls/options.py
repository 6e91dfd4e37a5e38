"""The options of a call, and their check for all kinds of callers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs

from consensus.runtime.logerrors import loggable
from consensus.types import Consistency

KEY_BYTES_MAX: Final = 255


def _consistency(value: Consistency | str) -> Consistency:
    try:
        return value if type(value) is Consistency else Consistency(value)
    except ValueError:
        names = " or ".join(repr(each.value) for each in Consistency)
        rule = f"consistency must be {names}"
        raise loggable(ValueError(f"{rule}, not {value!r}"), rule) from None


def _seconds(value: float) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float):
        rule = "timeout_s must be a number of seconds"
        raise loggable(TypeError(f"{rule}, not {value!r}"), rule)
    if not value > 0:
        raise loggable(ValueError(f"timeout_s must be greater than 0, not {value!r}"))
    return value


def _key(value: str | None) -> str | None:
    if value is not None:
        if not isinstance(value, str):
            raise loggable(TypeError(f"idempotency_key must be text, not {type(value).__name__}"))
        if not 0 < len(value.encode()) <= KEY_BYTES_MAX:
            raise loggable(ValueError(f"idempotency_key must have 1 to {KEY_BYTES_MAX} bytes"))
    return value


@attrs.frozen(slots=True)
class CallOptions:
    """How calls are made; see ``with_options``."""

    consistency: Consistency = attrs.field(converter=_consistency)
    timeout_s: float = attrs.field(converter=_seconds)
    idempotency_key: str | None = attrs.field(default=None, converter=_key)
    metadata: Mapping[str, str] | None = attrs.field(default=None, repr=False, hash=False)
    """A result of ``checked_metadata``."""
