"""Serves the files in ``assets``."""

from __future__ import annotations

import hashlib
from functools import cache
from pathlib import Path
from typing import Any, Final

from kvstore.console.security import HEADERS
from kvstore.rpc.http import TEXT, Send, respond

DIRECTORY: Final = Path(__file__).with_name("assets")
CONTENT_TYPES: Final = {
    ".html": b"text/html; charset=utf-8",
    ".css": b"text/css; charset=utf-8",
    ".js": b"text/javascript; charset=utf-8",
    ".svg": b"image/svg+xml",
}


@cache
def _files() -> dict[str, tuple[bytes, bytes]]:
    """Return content and type by file name; a request never becomes a path."""
    return {
        path.name: (path.read_bytes(), CONTENT_TYPES[path.suffix])
        for path in DIRECTORY.iterdir()
        if path.suffix in CONTENT_TYPES
    }


async def send_file(name: str, scope: dict[str, Any], send: Send) -> None:
    """Send a file, unless the browser has its current version."""
    if name not in _files():
        await respond(send, 404, b"404 page not found\n", TEXT, HEADERS)
        return
    if scope["method"] not in ("GET", "HEAD"):
        await respond(send, 405, b"Method Not Allowed\n", TEXT, ((b"allow", b"GET"), *HEADERS))
        return
    content, content_type = _files()[name]
    tag = f'"{hashlib.sha256(content).hexdigest()[:16]}"'.encode()
    headers = ((b"etag", tag), (b"cache-control", b"no-cache"), *HEADERS)
    if dict(scope["headers"]).get(b"if-none-match") == tag:
        await send({"type": "http.response.start", "status": 304, "headers": list(headers)})
        await send({"type": "http.response.body", "body": b"", "more_body": False})
    else:
        await respond(send, 200, content, content_type, headers)
