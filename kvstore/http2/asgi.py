"""Runs an ASGI application for the streams of one connection, each in its own task."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from typing import Any, Final

from consensus.runtime.logs import get_logger
from consensus.runtime.net.sockets import client_host
from kvstore.http2.fields import TIMEOUT
from kvstore.http2.frames import ErrorCode
from kvstore.http2.headers import Request
from kvstore.http2.stream import App, Stream
from kvstore.http2.unary import UnaryApp, UnaryHandler

log = get_logger(__name__)

TRAILERS: Final[dict[str, Any]] = {"http.response.trailers": {}}


class AsgiRunner:
    """Creates scopes and tasks. Scopes also have the key ``received_s``: see ``Stream``."""

    def __init__(self, app: App, transport: asyncio.Transport) -> None:
        self.client = address_pair(transport.get_extra_info("peername"))
        name = common_name(transport.get_extra_info("ssl_object"))
        self._scope: dict[str, Any] = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.4"},
            "http_version": "2",
            "scheme": "https" if transport.get_extra_info("sslcontext") else "http",
            "root_path": "",
            "client": self.client,
            "server": address_pair(transport.get_extra_info("sockname")),
            "extensions": {**TRAILERS, "certificate_name": name} if name else TRAILERS,
        }
        self._app = app
        self._unary_app = app if isinstance(app, UnaryApp) else None
        self._loop = asyncio.get_running_loop()
        self._tasks: dict[Stream, asyncio.Task[None]] = {}
        self._on_idle: Callable[[], None] | None = None

    def find_unary(self, request: Request) -> UnaryHandler | None:
        """Return the handler that serves such requests without a task, if there is one."""
        if self._unary_app is None or request.content_length is not None:
            return None
        return self._unary_app.unary_handler(self._scope_of(request))

    def start(self, stream: Stream) -> None:
        """Serve a stream in a new task, which is canceled when the stream is aborted."""
        self._tasks[stream] = self._loop.create_task(self._serve(stream))

    def call_when_idle(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` when all tasks have ended."""
        if self._tasks:
            self._on_idle = callback
        else:
            callback()

    def _scope_of(self, request: Request) -> dict[str, Any]:
        scope = {
            **self._scope,
            "method": request.method,
            "path": request.path,
            "raw_path": request.raw_path,
            "query_string": request.query,
            "headers": request.headers,
        }
        if not request.trailers:
            scope["extensions"] = {}
        return scope

    async def _serve(self, stream: Stream) -> None:
        """Run the application for one request; reset the stream if it does not respond."""
        if not stream.aborted:
            # Not earlier: a task that is canceled before its start would not clean up.
            stream.on_abort = self._tasks[stream].cancel
            scope = self._scope_of(stream.request)
            scope["received_s"] = stream.received_s
            if stream.timeout is not None:
                scope["headers"] = [*stream.request.headers, (TIMEOUT, stream.timeout)]
            code = ErrorCode.INTERNAL_ERROR
            try:
                await self._app(scope, stream.receive, stream.send)
            except asyncio.CancelledError:
                code = ErrorCode.CANCEL
            except Exception as error:
                if not stream.aborted:
                    log.error("request failed", exc_info=error)
            stream.on_abort = None
            if stream.local_open and not stream.aborted:
                stream.close(stream, code)
        del self._tasks[stream]
        if self._on_idle is not None and not self._tasks:
            self._on_idle()


def common_name(session: ssl.SSLObject | None) -> str:
    """Return the common name in the client's verified certificate; the last of several, as Go."""
    certificate = None if session is None else session.getpeercert()
    subject: Any = certificate.get("subject", ()) if certificate else ()
    names = [value for part in subject for kind, value in part if kind == "commonName"]
    return names[-1] if names else ""


def address_pair(name: Any) -> tuple[str, int | None] | None:
    """Return a socket's address in ASGI's form; a unix socket's is its path."""
    if isinstance(name, tuple):
        return client_host(name[0]), name[1]
    return (name, None) if isinstance(name, str) and name else None
