"""An ASGI application whose routes receive JSON."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncGenerator, Awaitable, Callable, MutableMapping
from http import HTTPStatus
from typing import Any, Final, NamedTuple

from consensus.errors import ConsensusError
from consensus.remote.wire import REQUEST_BYTES_MAX, BadRequest, encode_error
from consensus.runtime.logs import get_logger, without_message

log = get_logger(__name__)

STALLED_S: Final = 60.0
"""Seconds after which a long response ends if its client does not read."""

Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]


class Response(NamedTuple):
    """A response; ``rest`` yields what follows ``body``."""

    body: bytes
    content_type: bytes = b"application/json"
    status: HTTPStatus = HTTPStatus.OK
    rest: AsyncGenerator[bytes, None] | None = None


def json_response(status: HTTPStatus, body: dict[str, Any]) -> Response:
    return Response(json.dumps(body).encode(), status=status)


Route = Callable[[Any], Awaitable[Response | dict[str, Any]]]
"""Receives the body of a POST, or None."""


class Router:
    """Calls the function in ``routes`` for the method and path of a request."""

    def __init__(self) -> None:
        self.routes: dict[tuple[str, str], Route] = {}

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        body, content_type, status, rest = await self._respond(scope, receive)
        try:
            headers = [(b"content-type", content_type)]
            await send({"type": "http.response.start", "status": int(status), "headers": headers})
            await send({"type": "http.response.body", "body": body, "more_body": rest is not None})
            if rest is not None:
                await _stream(rest, receive, send)
        finally:
            if rest is not None:
                await rest.aclose()

    async def _respond(self, scope: MutableMapping[str, Any], receive: Receive) -> Response:
        method = "GET" if scope["method"] == "HEAD" else scope["method"]
        route = self.routes.get((method, scope["path"]))
        if route is None:
            known = ", ".join(" ".join(each) for each in self.routes)
            _, body = encode_error(BadRequest(f"unknown route; available: {known}"))
            return json_response(HTTPStatus.NOT_FOUND, body)
        try:
            answer = await route(await _read_json(receive) if method == "POST" else None)
            return answer if isinstance(answer, Response) else json_response(HTTPStatus.OK, answer)
        except ConsensusError as error:
            status, body = encode_error(error)
            return json_response(status, {"error": type(error).__name__, **body})
        except Exception as error:  # raised by the machine's query
            log.error("request failed", path=scope["path"], exc_info=without_message(error))
            return json_response(*encode_error(BadRequest(f"{type(error).__name__}: {error}")))


async def _stream(blocks: AsyncGenerator[bytes, None], receive: Receive, send: Send) -> None:
    """Send the rest of a body. If it is left incomplete, the server closes the connection."""
    disconnected = asyncio.ensure_future(receive())
    try:
        with contextlib.suppress(TimeoutError):
            async for block in blocks:
                if disconnected.done():
                    return
                async with asyncio.timeout(STALLED_S):
                    await send({"type": "http.response.body", "body": block, "more_body": True})
            await send({"type": "http.response.body", "body": b""})
    except ConsensusError as error:
        log.error("a response could not be completed", error=str(error))
    finally:
        disconnected.cancel()


async def _read_json(receive: Receive) -> Any:
    data = bytearray()
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise BadRequest("the client disconnected")
        data += message.get("body", b"")
        if len(data) > REQUEST_BYTES_MAX:
            raise BadRequest(f"a request may have {REQUEST_BYTES_MAX} bytes")
        more = message.get("more_body", False)
    try:
        return json.loads(bytes(data))
    except (ValueError, RecursionError) as error:
        raise BadRequest(f"the body is not JSON: {error}") from None
