"""Keys and ranges of keys in requests."""

from __future__ import annotations

from typing import Final

Text = str | bytes
"""A key or value as callers may give it: text (encoded as UTF-8) or bytes."""

FROM_KEY_END: Final = b"\0"
"""The ``range_end`` that means "every key from ``key`` on"."""


def to_bytes(text: Text) -> bytes:
    """Return ``text`` as bytes; a ``str`` is encoded as UTF-8."""
    return text.encode() if isinstance(text, str) else text


def prefix_end(prefix: Text) -> bytes:
    """Return the ``range_end`` that selects all keys that start with ``prefix``.

    The result is formed by incrementing the last byte of the prefix that is below 0xff. If there is
    no such byte, the range extends to the last key.
    """
    stripped = to_bytes(prefix).rstrip(b"\xff")
    if not stripped:
        return FROM_KEY_END
    return stripped[:-1] + bytes([stripped[-1] + 1])


def key_range(
    key: Text, range_end: Text | None = None, *, prefix: bool = False, from_key: bool = False
) -> tuple[bytes, bytes]:
    """Return ``key`` and ``range_end`` of a request.

    Raises ``ValueError`` if more than one of ``range_end``, ``prefix`` and ``from_key`` is given.
    """
    if (range_end is not None) + prefix + from_key > 1:
        raise ValueError("give only one of range_end, prefix and from_key")
    start = to_bytes(key)
    if prefix:
        return (start or b"\0"), prefix_end(start)
    if from_key:
        return (start or b"\0"), FROM_KEY_END
    return start, to_bytes(range_end) if range_end is not None else b""
