"""Response headers that restrict the browser, and the detection of cross-site requests."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from kvstore.rpc.http import NOSNIFF

CONTENT_SECURITY_POLICY: Final = (
    b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    b"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    b"require-trusted-types-for 'script'; trusted-types 'none'"
)
"""Allows only the console's own files, and no conversion of strings to HTML or script."""
HEADERS: Final = (
    (b"content-security-policy", CONTENT_SECURITY_POLICY),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"referrer-policy", b"same-origin"),
    NOSNIFF,
)
API_HEADERS: Final = (*HEADERS, (b"cache-control", b"no-store"))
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
