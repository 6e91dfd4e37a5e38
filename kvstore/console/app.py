"""The console's ASGI application: files under /ui/, and operations under /ui/api/.

An operation is a route of the JSON gateway, or a function that combines several calls.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, Final

from consensus.console.files import API_HEADERS, send_file
from kvstore.console import history, keys, leases
from kvstore.console.arguments import Arguments, Json
from kvstore.console.calls import UserCalls
from kvstore.console.cluster import STATUS, ClusterOperations
from kvstore.console.security import is_same_origin
from kvstore.console.snapshot import send_snapshot
from kvstore.errors import (
    RPC_NOT_SUPPORTED_FOR_LEARNER,
    SERVER_STOPPED,
    USER_EMPTY,
    Code,
    EtcdError,
    Status,
)
from kvstore.rpc.gateway import HTTP_CODES, Gateway
from kvstore.rpc.http import JSON, TEXT, Receive, Send, client_host, compact_json, respond
from kvstore.rpc.jsonbody import Body, ClientDisconnected
from kvstore.rpc.registry import Registry
from kvstore.rpc.status import StatusOf

Operation = Callable[[UserCalls, Arguments], Awaitable[Json]]

ASSETS: Final = Path(__file__).with_name("assets")
PREFIX: Final = "/ui"
READS: Final = frozenset(
    {
        *("session", "members", "snapshot", "children", "search", "export", "last-deletion"),
        *("leases", "locks", "kv/range", "watch", "auth/authenticate"),
        *("auth/user/get", "auth/user/list", "auth/role/get", "auth/role/list"),
    }
)
WRITES: Final = frozenset(
    {
        *("defragment", "move-leader", "maintenance/alarm"),
        *("kv/txn", "kv/compaction", "lease/grant", "lease/revoke", "lease/keepalive"),
        *("cluster/member/add", "cluster/member/promote", "cluster/member/remove"),
        *("auth/enable", "auth/disable", "auth/user/changepw"),
        *("auth/user/add", "auth/user/delete", "auth/user/grant", "auth/user/revoke"),
        *("auth/role/add", "auth/role/delete", "auth/role/grant", "auth/role/revoke"),
    }
)
CROSS_SITE: Final = Status(
    Code.PERMISSION_DENIED, "the console accepts only POST requests from its own page"
)
READ_ONLY: Final = Status(Code.PERMISSION_DENIED, "the console is read-only (--ui=read-only)")
UNKNOWN_OPERATION: Final = Status(Code.NOT_FOUND, "the console has no such operation")


class Console:
    """Serves the console; the first three arguments are those of ``Gateway``."""

    def __init__(
        self,
        registry: Registry,
        max_request_bytes: int,
        max_txn_ops: int,
        status_of: StatusOf,
        cluster: ClusterOperations,
        *,
        read_only: bool,
    ) -> None:
        self._registry = registry
        self._max_request_bytes = max_request_bytes
        self._status_of = status_of
        self._read_only = read_only
        self._gateway = Gateway(registry, max_request_bytes, max_txn_ops, status_of)
        self._closed = asyncio.Event()
        self._operations: dict[str, Operation] = {
            "session": self._session,
            "members": cluster.members,
            "defragment": cluster.defragment,
            "move-leader": cluster.move_leader,
            "children": keys.children,
            "search": keys.search,
            "export": keys.export,
            "last-deletion": history.last_deletion,
            "leases": leases.leases,
            "locks": leases.locks,
        }

    def close(self) -> None:
        """Cancel all operations, and refuse new ones."""
        self._closed.set()
        self._gateway.close()

    async def __call__(self, scope: dict[str, Any], receive: Receive, send: Send) -> None:
        """Serve one request (an ASGI application)."""
        path = scope["path"].removeprefix(PREFIX)
        if not path:
            # A relative location is also correct behind a proxy that adds a path.
            await respond(send, 308, b"", TEXT, ((b"location", b"ui/"),))
        elif not path.startswith("/api/"):
            await send_file(ASSETS, path[1:] or "index.html", scope, send)
        else:
            try:
                await self._serve_api(path.removeprefix("/api/"), scope, receive, send)
            except ClientDisconnected:
                pass
            except EtcdError as error:
                code = error.status.code
                body = compact_json({"code": code, "message": error.status.message})
                await respond(send, HTTP_CODES.get(code, 500), body, JSON, API_HEADERS)

    async def _serve_api(
        self, name: str, scope: dict[str, Any], receive: Receive, send: Send
    ) -> None:
        headers = dict(scope["headers"])
        if scope["method"] != "POST" or not is_same_origin(headers):
            raise EtcdError(CROSS_SITE)
        if name not in READS and name not in WRITES:
            raise EtcdError(UNKNOWN_OPERATION)
        if self._read_only and name not in READS:
            raise EtcdError(READ_ONLY)
        if self._closed.is_set():
            raise EtcdError(SERVER_STOPPED)
        if name != "snapshot" and name not in self._operations:
            await self._gateway({**scope, "path": f"/v3/{name}"}, receive, send, API_HEADERS)
            return
        token = headers.get(b"authorization", b"")
        calls = UserCalls(self._registry, self._status_of, token, client_host(scope))
        body = Body(receive, self._max_request_bytes)
        arguments = Arguments(await body.read_all())
        if name == "snapshot":
            await self._while_connected(send_snapshot(calls, send), body)
            return
        result = await self._while_connected(self._operations[name](calls, arguments), body)
        if result is None:
            raise EtcdError(SERVER_STOPPED)
        await respond(send, 200, compact_json(result), JSON, API_HEADERS)

    async def _while_connected(self, work: Awaitable[Json | None], body: Body) -> Json | None:
        """Return the result of ``work``; None if the client disconnects or the console closes."""
        task = asyncio.ensure_future(work)
        tasks: list[asyncio.Future[Any]] = [
            task,
            asyncio.ensure_future(body.wait_disconnected()),
            asyncio.ensure_future(self._closed.wait()),
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return task.result() if task.done() else None
        finally:
            for each in tasks:
                each.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _session(self, calls: UserCalls, _: Arguments) -> Json:
        """Return the state of this member that the page shows. This needs no quorum."""
        session = {"readOnly": self._read_only, "auth": False, "learner": False}
        try:
            # Unlike AuthStatus, this shows to every user whether authentication is enabled.
            await calls.anonymous().unary("Cluster/MemberList")
        except EtcdError as error:
            if error.status == RPC_NOT_SUPPORTED_FOR_LEARNER:
                return session | {"learner": True}
            if error.status != USER_EMPTY:
                raise
            session["auth"] = True
        return session | {"hasLeader": bool((await calls.unary(STATUS)).leader)}
