"""One HTTP request of the v2 API, which is also the ``Call`` of the v3 requests that it causes."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any
from urllib.parse import unquote_to_bytes

from kvstore.rpc.context import ServerContext
from kvstore.rpc.framing import too_large
from kvstore.rpc.http import JSON, Header, Receive, Send, client_host, compact_json, respond
from kvstore.rpc.jsonbody import ClientDisconnected
from kvstore.rpc.registry import Handler


class HttpError(Exception):
    """A refusal that has no v2 error code."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Request:
    """A request and its response; ``handlers`` are the unary v3 methods by request class."""

    certificate_name = ""
    """Certificates identify no user, as in the JSON gateway."""
    ends_s = math.inf

    def __init__(
        self,
        context: ServerContext,
        handlers: Mapping[type, Handler],
        scope: dict[str, Any],
        receive: Receive,
        send: Send,
        headers: tuple[Header, ...],
    ) -> None:
        self.context = context
        self.method: str = scope["method"]
        self.path = unquote_to_bytes(scope["raw_path"])
        self.query: bytes = scope["query_string"]
        self.metadata: dict[bytes, bytes] = dict(scope["headers"])
        self.client_host = client_host(scope)
        self.streaming = False
        """Whether the header of a streamed response was sent."""
        self._handlers = handlers
        self._receive = receive
        self._send = send
        self._headers = [*headers, (b"x-etcd-cluster-id", b"%x" % context.identity.cluster_id)]

    async def invoke(self, request: Any) -> Any:
        """Return the response to a v3 request of this client."""
        return await self._handlers[type(request)](request, self)

    def allow(self, *methods: str) -> None:
        """Refuse all other HTTP methods."""
        if self.method not in methods:
            self._headers.append((b"allow", ",".join(methods).encode()))
            raise HttpError(405, "Method Not Allowed")

    async def body(self) -> bytes:
        """Return the body, in which each byte of a value may take three."""
        body, limit = bytearray(), 3 * self.context.max_request_bytes
        while (event := await self._receive())["type"] == "http.request":
            body += event.get("body", b"")
            if len(body) > limit:
                raise too_large(len(body), limit)
            if not event.get("more_body"):
                return bytes(body)
        raise ClientDisconnected

    async def wait_disconnected(self) -> None:
        """Return when the client has disconnected."""
        while (await self._receive())["type"] == "http.request":
            pass

    async def respond(self, status: int, value: Any, index: int | None = None) -> None:
        """Send a whole response: bytes as text, anything else as JSON."""
        headers = self._headers_at(index)
        if isinstance(value, bytes):
            await respond(self._send, status, value, headers=headers)
        else:
            await respond(self._send, status, compact_json(value) + b"\n", JSON, headers)

    async def start_stream(self, index: int) -> None:
        """Send the header of a response whose body follows later."""
        self.streaming = True
        headers = ((b"content-type", JSON), *self._headers_at(index))
        await self._send({"type": "http.response.start", "status": 200, "headers": headers})

    async def send_line(self, value: Any) -> None:
        """Send a line of JSON."""
        line = compact_json(value) + b"\n"
        await self._send({"type": "http.response.body", "body": line, "more_body": True})

    async def end_stream(self) -> None:
        """End the body."""
        await self._send({"type": "http.response.body", "body": b"", "more_body": False})

    def _headers_at(self, index: int | None) -> tuple[Header, ...]:
        if index is None:
            return tuple(self._headers)
        return (
            *self._headers,
            (b"x-etcd-index", b"%d" % index),
            (b"x-raft-index", b"%d" % self.context.machine.store.state.position.index),
            (b"x-raft-term", b"%d" % self.context.term),
        )
