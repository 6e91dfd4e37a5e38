"""The JSON gateway: serves the gRPC methods as HTTP POST requests, in the forms of etcd's gateway.

Field names are those of the .proto files, 64-bit numbers are strings, bytes are base64, zero fields
are omitted, and unknown fields are ignored. A stream has one JSON object in each line. The header
``Grpc-Metadata-X`` is the metadata ``x`` of the call, and ``Grpc-Timeout`` its deadline.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, Final

from google.protobuf.message import Message

from kvstore.errors import SERVER_STOPPED, Code, EtcdError, Status
from kvstore.rpc.framing import DEADLINE_EXCEEDED, timeout_s
from kvstore.rpc.grpc_asgi import OVERHEAD_BYTES
from kvstore.rpc.http import (
    JSON,
    NOSNIFF,
    TEXT,
    Header,
    Receive,
    Send,
    client_host,
    compact_json,
    respond,
)
from kvstore.rpc.jsonbody import Body, ClientDisconnected, cancel_if_disconnected
from kvstore.rpc.jsonmessages import Converter, bad_request
from kvstore.rpc.registry import Kind, Metadata, Method, Registry
from kvstore.rpc.status import StatusOf, handler_status

KV: Final = "/etcdserverpb.KV/"
LEASE: Final = "/etcdserverpb.Lease/"
CLUSTER: Final = "/etcdserverpb.Cluster/"
MAINTENANCE: Final = "/etcdserverpb.Maintenance/"
AUTH: Final = "/etcdserverpb.Auth/"
LOCK: Final = "/v3lockpb.Lock/"
ELECTION: Final = "/v3electionpb.Election/"

ROUTES: Final[dict[str, str]] = {
    "kv/range": KV + "Range",
    "kv/put": KV + "Put",
    "kv/deleterange": KV + "DeleteRange",
    "kv/txn": KV + "Txn",
    "kv/compaction": KV + "Compact",
    "watch": "/etcdserverpb.Watch/Watch",
    "lease/grant": LEASE + "LeaseGrant",
    "lease/revoke": LEASE + "LeaseRevoke",
    "kv/lease/revoke": LEASE + "LeaseRevoke",
    "lease/keepalive": LEASE + "LeaseKeepAlive",
    "lease/timetolive": LEASE + "LeaseTimeToLive",
    "kv/lease/timetolive": LEASE + "LeaseTimeToLive",
    "lease/leases": LEASE + "LeaseLeases",
    "kv/lease/leases": LEASE + "LeaseLeases",
    "cluster/member/add": CLUSTER + "MemberAdd",
    "cluster/member/remove": CLUSTER + "MemberRemove",
    "cluster/member/update": CLUSTER + "MemberUpdate",
    "cluster/member/list": CLUSTER + "MemberList",
    "cluster/member/promote": CLUSTER + "MemberPromote",
    "maintenance/alarm": MAINTENANCE + "Alarm",
    "maintenance/status": MAINTENANCE + "Status",
    "maintenance/defragment": MAINTENANCE + "Defragment",
    "maintenance/hash": MAINTENANCE + "Hash",
    "maintenance/hashkv": MAINTENANCE + "HashKV",
    "maintenance/snapshot": MAINTENANCE + "Snapshot",
    "maintenance/transfer-leadership": MAINTENANCE + "MoveLeader",
    "maintenance/downgrade": MAINTENANCE + "Downgrade",
    "auth/enable": AUTH + "AuthEnable",
    "auth/disable": AUTH + "AuthDisable",
    "auth/status": AUTH + "AuthStatus",
    "auth/authenticate": AUTH + "Authenticate",
    "auth/user/add": AUTH + "UserAdd",
    "auth/user/get": AUTH + "UserGet",
    "auth/user/list": AUTH + "UserList",
    "auth/user/delete": AUTH + "UserDelete",
    "auth/user/changepw": AUTH + "UserChangePassword",
    "auth/user/grant": AUTH + "UserGrantRole",
    "auth/user/revoke": AUTH + "UserRevokeRole",
    "auth/role/add": AUTH + "RoleAdd",
    "auth/role/get": AUTH + "RoleGet",
    "auth/role/list": AUTH + "RoleList",
    "auth/role/delete": AUTH + "RoleDelete",
    "auth/role/grant": AUTH + "RoleGrantPermission",
    "auth/role/revoke": AUTH + "RoleRevokePermission",
    "lock/lock": LOCK + "Lock",
    "lock/unlock": LOCK + "Unlock",
    "election/campaign": ELECTION + "Campaign",
    "election/proclaim": ELECTION + "Proclaim",
    "election/leader": ELECTION + "Leader",
    "election/observe": ELECTION + "Observe",
    "election/resign": ELECTION + "Resign",
}

WAITING_CALLS: Final = frozenset({LOCK + "Lock", ELECTION + "Campaign", ELECTION + "Observe"})
"""Methods that may wait for a long time, and are canceled if the client disconnects."""
WATCH: Final = "/etcdserverpb.Watch/Watch"

HTTP_CODES: Final = {
    Code.CANCELED: 499,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.UNAVAILABLE: 503,
    Code.UNAUTHENTICATED: 401,
}
GRPC_METADATA: Final = (b"grpc-metadata-content-type", b"application/grpc")
METADATA_PREFIX: Final = b"grpc-metadata-"


class GatewayCall:
    """A call of any kind: the ``Call`` of unary handlers, and the ``Stream`` of others."""

    certificate_name = ""
    """The gateway identifies users by tokens only, as in etcd."""

    def __init__(
        self,
        method: Method,
        scope: dict[str, Any],
        body: Body,
        send: Send,
        headers: tuple[Header, ...],
        converter: Converter,
        is_overloaded: Callable[[], bool],
    ) -> None:
        prefix, sent = METADATA_PREFIX, scope["headers"]
        prefixed = {name.removeprefix(prefix): v for name, v in sent if name.startswith(prefix)}
        self.metadata: Metadata = {**dict(sent), **prefixed}
        self.client_host = client_host(scope)
        self.started = False
        """Whether the response headers of a stream were sent."""
        self.ends_s = math.inf
        self._method = method
        self._is_overloaded = is_overloaded
        self._body = body
        self._send = send
        self._headers = headers
        self._converter = converter

    async def run(self) -> bytes:
        """Run the handler; return the response of a unary method, which ``finish`` sends."""
        method, body = self._method, self._body
        if method.kind is not Kind.UNARY:
            if method.path in WAITING_CALLS:
                await body.read_all()
            await self._cancel_if_disconnected(method.handler(self))
            return b""
        request = await self._converter.to_message(method.request, await body.read_all())
        method.stats.received += 1
        response = await self._cancel_if_disconnected(method.handler(request, self))
        text = await self._converter.to_json(method.response, response)
        method.stats.sent += 1
        return text

    async def _cancel_if_disconnected(self, handler: Awaitable[Any]) -> Any:
        """Return the handler's result; one that may wait is canceled if the client disconnects."""
        method = self._method
        is_queued = method.kind is Kind.UNARY and self._is_overloaded()
        if not (is_queued or method.path in WAITING_CALLS):
            return await handler
        return await cancel_if_disconnected(handler, self._body.wait_disconnected())

    async def __aiter__(self) -> AsyncIterator[Message]:
        """Yield the request's JSON objects as messages."""
        only_one = self._method.kind is Kind.SERVER_STREAM
        async for text in self._body.objects(at_least_one=only_one):
            self._method.stats.received += 1
            yield await self._converter.to_message(self._method.request, text)
            if only_one:
                return
        if self._method.path == WATCH:
            await self._body.wait_disconnected()  # Watches continue after the end of the body.

    async def send(self, response: Message | bytes) -> None:
        """Send a response as a line."""
        text = await self._converter.to_json(self._method.response, response)
        self._method.stats.sent += 1
        await self.send_line(b'{"result":%b}\n' % text)

    async def send_all(self, responses: Sequence[bytes]) -> None:
        """Send each response as a line."""
        for response in responses:
            await self.send(response)

    async def send_line(self, line: bytes, more: bool = True) -> None:
        """Send a line of a stream, with the response headers before the first one."""
        if not self.started:
            self.started = True
            headers = [(b"content-type", JSON), GRPC_METADATA, *self._headers]
            await self._send({"type": "http.response.start", "status": 200, "headers": headers})
        await self._send({"type": "http.response.body", "body": line, "more_body": more})

    async def finish(self, response: bytes = b"") -> None:
        """Send the response of a unary method, or end a stream."""
        if self._method.kind is Kind.UNARY:
            await respond(self._send, 200, response, JSON, (GRPC_METADATA, *self._headers))
        else:
            await self.send_line(b"", more=False)

    async def send_error(self, status: Status) -> None:
        """Send an error, as the last line of a stream that has started."""
        # The keys of all releases of etcd's gateway.
        error = {"error": status.message, "message": status.message, "code": int(status.code)}
        if self.started:
            line = compact_json({"error": {**error, "grpc_code": int(status.code)}})
            await self.send_line(line + b"\n")
            await self.finish()
        else:
            code = HTTP_CODES.get(status.code, 500)
            await respond(self._send, code, compact_json(error), JSON, self._headers)


@contextlib.asynccontextmanager
async def _deadline(call: GatewayCall) -> AsyncIterator[None]:
    """Cancel the block when the call's deadline expires.

    Raises:
        EtcdError: DEADLINE_EXCEEDED, or INVALID_ARGUMENT if the timeout is malformed.
    """
    value = call.metadata.get(b"grpc-timeout")
    try:
        left_s = None if value is None else timeout_s(value)
    except EtcdError as error:
        raise bad_request(error.status.message) from None
    if left_s is not None:
        call.ends_s = time.monotonic() + left_s
    timeout = asyncio.timeout(left_s)
    try:
        async with timeout:
            yield
    except TimeoutError:
        if timeout.expired():
            raise EtcdError(DEADLINE_EXCEEDED) from None
        raise


class Gateway:
    """Serves the methods of a registry as JSON.

    Args:
        max_request_bytes: as for gRPC; the limit for JSON is a third larger, because of base64.
        status_of: returns the status for an expected error of a handler.
        is_overloaded: returns whether a write would wait in the node's queue.
    """

    def __init__(
        self,
        registry: Registry,
        max_request_bytes: int,
        max_txn_ops: int,
        status_of: StatusOf,
        is_overloaded: Callable[[], bool] = bool,
    ) -> None:
        self._is_overloaded = is_overloaded
        self._methods = {path: registry.methods[target] for path, target in ROUTES.items()}
        self._limit = (max_request_bytes + OVERHEAD_BYTES) * 4 // 3
        self._status_of = status_of
        self._converter = Converter(max_txn_ops)
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing = False

    def method_at(self, path: str) -> Method | None:
        """Return the method that a URL path names."""
        return self._methods.get(path.removeprefix("/v3beta/").removeprefix("/v3/"))

    def close(self) -> None:
        """Cancel all calls, and refuse new ones."""
        self._closing = True
        for task in tuple(self._tasks):
            task.cancel()

    async def __call__(
        self, scope: dict[str, Any], receive: Receive, send: Send, headers: tuple[Header, ...] = ()
    ) -> None:
        """Serve one request; ``headers`` are added to the response."""
        method = self.method_at(scope["path"])
        if method is None:
            await respond(send, 404, b"Not Found\n", TEXT, (NOSNIFF, *headers))
            return
        if scope["method"] != "POST":
            await respond(send, 405, b"Method Not Allowed\n", TEXT, (NOSNIFF, *headers))
            return
        body = Body(receive, self._limit)
        call = GatewayCall(method, scope, body, send, headers, self._converter, self._is_overloaded)
        if self._closing:
            await call.send_error(SERVER_STOPPED)
            return
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        method.stats.started += 1
        try:
            async with _deadline(call):
                response = await call.run()
        except ClientDisconnected:
            method.stats.finish(Code.CANCELED)
        except asyncio.CancelledError:
            if not self._closing:
                method.stats.finish(Code.CANCELED)
                raise
            await self._fail(method, call, SERVER_STOPPED)
        except Exception as error:
            await self._fail(method, call, handler_status(error, method.path, self._status_of))
        else:
            method.stats.finish(Code.OK)
            await call.finish(response)
        finally:
            self._tasks.discard(task)

    async def _fail(self, method: Method, call: GatewayCall, status: Status) -> None:
        method.stats.finish(status.code)
        await call.send_error(status)
