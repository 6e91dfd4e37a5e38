"""Detects cross-site requests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

CONSOLE_HEADER: Final = b"x-kvstore-console"
"""Pages of other origins can set it only after a CORS preflight, which the console refuses."""


def is_same_origin(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a request is from the console's page, or from a program that is no browser."""
    if CONSOLE_HEADER not in headers:
        return False
    # Unlike a comparison with Host, this is also correct behind a reverse proxy.
    if (site := headers.get(b"sec-fetch-site")) is not None:
        return site == b"same-origin"
    if (origin := headers.get(b"origin")) is not None:
        host = headers.get(b"host", b"").lower()
        return origin.lower() in (b"http://" + host, b"https://" + host)
    return True
