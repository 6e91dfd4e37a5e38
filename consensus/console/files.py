"""Serves the files of a console, with headers that restrict the browser."""

from __future__ import annotations

import hashlib
from collections.abc import Awaitable, Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

SHARED: Final = Path(__file__).with_name("shared")
TEXT: Final = b"text/plain; charset=utf-8"
CONTENT_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}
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
    (b"x-content-type-options", b"nosniff"),
)
API_HEADERS: Final = (*HEADERS, (b"cache-control", b"no-store"))

Send = Callable[[Any], Awaitable[None]]


@cache
def _files(directory: Path) -> dict[str, tuple[bytes, bytes]]:
    """Return content and type by file name; a request never becomes a path."""
    return {
        path.name: (path.read_bytes(), CONTENT_TYPES[path.suffix])
        for path in (*SHARED.iterdir(), *directory.iterdir())
        if path.suffix in CONTENT_TYPES
    }


async def send_file(directory: Path, name: str, scope: Mapping[str, Any], send: Send) -> None:
    """Send a shared file or one of ``directory``, unless the browser has its current version."""
    if name not in _files(directory):
        await respond(send, 404, b"404 page not found\n")
        return
    if scope["method"] not in ("GET", "HEAD"):
        await respond(send, 405, b"Method Not Allowed\n", TEXT, (b"allow", b"GET"))
        return
    content, content_type = _files(directory)[name]
    tag = f'"{hashlib.sha256(content).hexdigest()[:16]}"'.encode()
    headers = ((b"etag", tag), (b"cache-control", b"no-cache"))
    if dict(scope["headers"]).get(b"if-none-match") == tag:
        await send({"type": "http.response.start", "status": 304, "headers": [*headers, *HEADERS]})
        await send({"type": "http.response.body", "body": b"", "more_body": False})
    else:
        await respond(send, 200, content, content_type, *headers)


async def respond(
    send: Send, status: int, body: bytes, content_type: bytes = TEXT, *headers: tuple[bytes, bytes]
) -> None:
    """Send a whole response with ``HEADERS``."""
    fields = [(b"content-type", content_type), (b"content-length", b"%d" % len(body)), *headers]
    await send({"type": "http.response.start", "status": status, "headers": [*fields, *HEADERS]})
    await send({"type": "http.response.body", "body": body, "more_body": False})
