"""The length of a call, and its limit."""

from __future__ import annotations

import re
from typing import Final

from consensus.machines.adapter import adapter_of
from consensus.statemachine import StateMachine

ESCAPED_BYTES_MAX: Final = 1024 * 1024
"""A longer call is sent in UTF-8. JSON's escapes take up to three times as many bytes."""

_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f]")


def in_utf8(call: bytes) -> bytes:
    """Convert compact ASCII JSON to the equivalent UTF-8 JSON.

    Every Raftyard release can read both forms.
    """
    if b"\\" not in call or b"\\u" not in call:  # the search for one byte is 20 times as fast
        return call
    text = call.decode("raw_unicode_escape")
    text = text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")  # joins pairs
    text = _CONTROL_CHARACTER.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
    return text.encode(errors="backslashreplace")  # a lone surrogate gets its escape again


def as_sent(call: bytes) -> bytes:
    """Return an encoded call as a proxy sends it. A member logs large arguments as they arrive."""
    return in_utf8(call) if len(call) > ESCAPED_BYTES_MAX and call.isascii() else call


def command_bytes_max(machine: StateMachine) -> int:
    """Return the maximum command size on the member that runs ``machine``.

    The result is 0 if the state machine does not belong to a member. Members can have different
    limits, so the effect of a command must not depend on this value.
    """
    context = adapter_of(machine).context
    return context.command_bytes_max if context else 0
