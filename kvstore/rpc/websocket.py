"""The JSON gateway over WebSocket, with which browsers send and receive on one call.

Each message of the client is a request, and each response is a text message. Browsers cannot set
headers, so the token may also be sent as the subprotocols ``Bearer, TOKEN``, as in etcd.
"""

from __future__ import annotations

import contextlib
from typing import Any, Final

from kvstore.rpc.gateway import Gateway
from kvstore.rpc.http import Receive, Send
from kvstore.rpc.registry import Kind

BEARER: Final = "Bearer"


async def serve_websocket(
    gateway: Gateway, scope: dict[str, Any], receive: Receive, send: Send
) -> None:
    """Serve a WebSocket as one POST request to the gateway."""
    await receive()  # websocket.connect
    method = gateway.method_at(scope["path"])
    if method is None:
        await send({"type": "websocket.close"})
        return
    headers, accept = list(scope["headers"]), {"type": "websocket.accept"}
    match scope["subprotocols"]:
        case [scheme, token] if scheme == BEARER:
            headers.append((b"authorization", token.encode()))
            accept["subprotocol"] = BEARER
    await send(accept)
    connected = True

    async def receive_body() -> dict[str, Any]:
        nonlocal connected
        event = await receive()
        if event["type"] != "websocket.receive":
            connected = False
            return {"type": "http.disconnect"}
        body = event.get("bytes") or (event.get("text") or "").encode()
        return {"type": "http.request", "body": body, "more_body": method.kind is Kind.BIDI_STREAM}

    async def send_if_connected(event: dict[str, Any]) -> None:
        # As with HTTP, a call learns of a disconnection when it receives. uvicorn raises
        # RuntimeError if it has closed the connection itself.
        if connected:
            with contextlib.suppress(OSError, RuntimeError):
                await send(event)

    async def send_body(event: dict[str, Any]) -> None:
        if body := event.get("body"):
            await send_if_connected({"type": "websocket.send", "text": body.decode().rstrip("\n")})

    await gateway({**scope, "method": "POST", "headers": headers}, receive_body, send_body)
    await send_if_connected({"type": "websocket.close"})
