"""Serves the console on loopback, to the user who has its address.

The console acts with the credentials of its client, and other users and web pages can reach a port
on loopback. So the path of every request begins with a random token. A cookie would not do:
browsers send it to all ports of a host. The check of ``Host`` refuses a site that points its own
name at this host, and the check of ``Origin`` refuses the pages on other ports.
"""

from __future__ import annotations

import contextlib
import hmac
import re
import secrets
from collections.abc import AsyncIterator, Mapping, MutableMapping
from pathlib import Path
from typing import Any, Final

from consensus.console.files import API_HEADERS, respond, send_file
from consensus.errors import ConfigError
from consensus.hosting.ports.routing import HttpRouter, Receive, Route, Send
from consensus.launcher.ports import HOST
from consensus.runtime.net.http1 import Http1Server
from consensus.runtime.net.sockets import listen

ASSETS: Final = Path(__file__).with_name("assets")
LOOPBACK_HOST: Final = re.compile(rb"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?")
"""With any port, because a tunnel of SSH may use another one."""
REFUSAL: Final = (
    b"Open the complete address that `raftyard console` or `raftyard dev` has printed.\n"
)


class ConsoleApplication:
    """The ASGI application: files under ``/TOKEN/``, and ``operations`` under ``/TOKEN/api/``."""

    def __init__(self, operations: Mapping[str, Route]) -> None:
        self.token = secrets.token_urlsafe(24)
        self._router = HttpRouter()
        self._router.routes |= {("POST", f"api/{name}"): each for name, each in operations.items()}

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        token, slash, path = scope["path"][1:].partition("/")
        has_token = hmac.compare_digest(token.encode(errors="replace"), self.token.encode())
        if not (has_token and slash and _is_own_page(dict(scope["headers"]))):
            await respond(send, 403, REFUSAL)
            return
        if not path.startswith("api/"):
            await send_file(ASSETS, path or "index.html", scope, send)
            return

        async def send_restricted(message: MutableMapping[str, Any]) -> None:
            if "headers" in message:
                message["headers"] = [*dict([*message["headers"], *API_HEADERS]).items()]
            await send(message)

        await self._router({**scope, "path": path}, receive, send_restricted)


def _is_own_page(headers: Mapping[bytes, bytes]) -> bool:
    host = headers.get(b"host", b"")
    own = b"http://" + host
    return bool(LOOPBACK_HOST.fullmatch(host)) and headers.get(b"origin", own) == own


@contextlib.asynccontextmanager
async def serving(operations: Mapping[str, Route], port: int) -> AsyncIterator[str]:
    """Serve the console during the block, and yield its address. Port 0 is any free one."""
    try:
        bound = listen(HOST, port)
    except OSError as error:
        reason = error.strerror or error
        raise ConfigError(f"cannot use port {port}: {reason}. Choose another --port") from None
    application = ConsoleApplication(operations)
    server = Http1Server(application, [bound])
    try:
        await server.start()
        yield f"http://{HOST}:{bound.getsockname()[1]}/{application.token}/"
    finally:
        await server.stop(0.1)
