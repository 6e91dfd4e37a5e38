"""The ASGI application of a port, which serves gRPC, the JSON gateway and plain HTTP."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from kvstore.http2.stream import App
from kvstore.http2.unary import UnaryHandler
from kvstore.rpc.gateway import Gateway
from kvstore.rpc.grpc_asgi import GrpcApp
from kvstore.rpc.http import NOSNIFF, TEXT, Header, HttpEndpoints, Receive, Send, respond
from kvstore.rpc.websocket import serve_websocket

CorsApp = Callable[[dict[str, Any], Receive, Send, tuple[Header, ...]], Awaitable[None]]
"""An ASGI application that adds the given CORS headers to its response."""

GRPC: Final = b"application/grpc"
GATEWAY_PREFIXES: Final = ("/v3/", "/v3beta/")
GRPC_ONLY: Final = b"this port serves gRPC only: HTTP has the ports of --listen-client-http-urls\n"
CORS_HEADERS: Final = (
    (b"access-control-allow-methods", b"POST, GET, OPTIONS, PUT, DELETE"),
    (b"access-control-allow-headers", b"accept, content-type, authorization"),
)


def host_name(host: str) -> str:
    """Return a host without port and brackets, in lower case."""
    name, colon, port = host.strip().rpartition(":")
    if not colon or not (port.isdigit() or not port) or (":" in name and not name.endswith("]")):
        name = host.strip()
    return name.removeprefix("[").removesuffix("]").lower()


class RequestRouter:
    """Passes each request to one of the applications.

    Args:
        grpc, gateway, http, v2: None if the port does not serve it.
        cors: origins that browsers may call from, or "*".
        hosts: accepted host names of http:// requests, or "*". https:// requests are not limited,
            as in etcd: a certificate protects them from DNS rebinding.
        mounts: ASGI applications by path prefix: "/ui" gets "/ui" and everything below "/ui/",
            with the path unchanged. Their responses get no CORS headers.
    """

    def __init__(
        self,
        grpc: GrpcApp | None,
        gateway: Gateway | None,
        http: HttpEndpoints | None,
        *,
        v2: CorsApp | None = None,
        cors: frozenset[str] = frozenset("*"),
        hosts: frozenset[str] = frozenset("*"),
        mounts: Mapping[str, App] | None = None,
    ) -> None:
        self._mounts = {prefix.rstrip("/") + "/": app for prefix, app in (mounts or {}).items()}
        self._grpc = grpc
        self._gateway = gateway
        self._http = http
        self._v2 = v2
        self._cors = cors
        self._hosts = frozenset(host_name(host) for host in hosts)

    def unary_handler(self, scope: Mapping[str, Any]) -> UnaryHandler | None:
        """See ``kvstore.http2.unary``."""
        return None if self._grpc is None else self._grpc.unary_handler(scope)

    async def __call__(self, scope: dict[str, Any], receive: Receive, send: Send) -> None:
        """Serve one request (an ASGI application)."""
        if scope["type"] != "http":
            await self._serve_websocket(scope, receive, send)
            return
        headers = scope["headers"]
        if self._grpc is not None:
            for name, value in headers:
                if name == b"content-type" and value.startswith(GRPC):
                    await self._grpc(scope, receive, send)
                    return
        if self._http is None:
            await respond(send, 404, GRPC_ONLY, TEXT, (NOSNIFF,))
            return
        fields = dict(headers)
        host = host_name(fields.get(b"host", b"").decode("ascii", "replace"))
        if not self._accepts(scope["scheme"], host):
            text = (
                f"421 Misdirected Request: host {host!r} is not in --host-whitelist, which guards "
                "against DNS rebinding\n"
            )
            await respond(send, 421, text.encode(), TEXT, (NOSNIFF,))
            return
        for prefix, app in self._mounts.items():
            if f"{scope['path']}/".startswith(prefix):
                await app(scope, receive, send)
                return
        cors_headers = self._cors_headers(fields.get(b"origin", b""))
        if scope["method"] == "OPTIONS":
            await respond(send, 200, b"", TEXT, cors_headers)
        elif self._gateway is not None and scope["path"].startswith(GATEWAY_PREFIXES):
            await self._gateway(scope, receive, send, cors_headers)
        elif self._v2 is not None and scope["path"].startswith("/v2/"):
            await self._v2(scope, receive, send, cors_headers)
        else:
            await self._http(scope, send, cors_headers)

    async def _serve_websocket(self, scope: dict[str, Any], receive: Receive, send: Send) -> None:
        """Browsers do not apply CORS to WebSockets, so the origin is checked here."""
        fields = dict(scope["headers"])
        host = host_name(fields.get(b"host", b"").decode("ascii", "replace"))
        allowed = b"origin" not in fields or self._cors_headers(fields[b"origin"])
        if self._gateway is not None and allowed and self._accepts(scope["scheme"], host):
            await serve_websocket(self._gateway, scope, receive, send)
        else:
            await send({"type": "websocket.close"})

    def _accepts(self, scheme: str, host: str) -> bool:
        return scheme in ("https", "wss") or "*" in self._hosts or host in self._hosts

    def _cors_headers(self, origin: bytes) -> tuple[Header, ...]:
        if "*" in self._cors:
            origin = b"*"
        elif not origin or origin.decode("latin-1") not in self._cors:
            return ()
        return ((b"access-control-allow-origin", origin), *CORS_HEADERS)
