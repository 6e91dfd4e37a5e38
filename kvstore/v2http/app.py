"""The ASGI application for /v2/: routes requests and reports their errors."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Any, Final

from consensus.runtime.logs import get_logger
from kvstore import errors as v3
from kvstore.errors import Code, EtcdError, Status
from kvstore.rpc.auth import AuthService
from kvstore.rpc.context import ServerContext
from kvstore.rpc.gateway import HTTP_CODES
from kvstore.rpc.http import Header, Receive, Send
from kvstore.rpc.jsonbody import ClientDisconnected
from kvstore.rpc.registry import Handler, Kind, Registry
from kvstore.rpc.status import StatusOf, handler_status
from kvstore.v2 import errors
from kvstore.v2.errors import V2Error
from kvstore.v2.paths import to_text
from kvstore.v2http.basicauth import BasicAuth
from kvstore.v2http.keys import serve_keys
from kvstore.v2http.members import serve_machines, serve_members, serve_stats
from kvstore.v2http.options import PREFIX
from kvstore.v2http.request import HttpError, Request
from kvstore.watch import WatchHub

log = get_logger(__name__)

NO_ACCESS: Final = (v3.USER_EMPTY, v3.AUTH_FAILED, v3.INVALID_AUTH_TOKEN, v3.PERMISSION_DENIED)
CLIENT_ERRORS: Final = (Code.INVALID_ARGUMENT, Code.OUT_OF_RANGE, Code.RESOURCE_EXHAUSTED)
WRITE_METHODS: Final = ("PUT", "POST", "DELETE")
HISTORY_GROWS: Final = (
    "each v2 write stays in the history, which fills the quota unless a v3 client compacts it: "
    "start each member with --auto-compaction-retention, for example 24h"
)


class V2App:
    """Serves the v2 API with the v3 methods of ``registry``.

    Args:
        compacts: whether this member compacts automatically. The v2 API has no call for that.
    """

    def __init__(
        self,
        context: ServerContext,
        registry: Registry,
        hub: WatchHub,
        auth: AuthService,
        status_of: StatusOf,
        *,
        compacts: bool,
    ) -> None:
        self._context = context
        self._handlers: Mapping[type, Handler] = {
            method.request: method.handler
            for method in registry.methods.values()
            if method.kind is Kind.UNARY
        }
        self._hub = hub
        self._status_of = status_of
        self._compacts = compacts
        self._has_warned = False
        self._basic_auth = BasicAuth(auth)
        self._tasks: set[asyncio.Task[Any]] = set()
        self._closing = False

    def close(self) -> None:
        """Cancel all requests, and refuse new ones."""
        self._closing = True
        for task in tuple(self._tasks):
            task.cancel()

    async def __call__(
        self, scope: dict[str, Any], receive: Receive, send: Send, headers: tuple[Header, ...]
    ) -> None:
        """Serve one request; ``headers`` are added to the response."""
        request = Request(self._context, self._handlers, scope, receive, send, headers)
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            await self._route(request)
        except ClientDisconnected:
            pass
        except V2Error as error:
            await _send_error(request, error)
        except HttpError as error:
            await request.respond(error.status, {"message": str(error)})
        except asyncio.CancelledError:
            if not self._closing:
                raise
            await _send_status(request, v3.SERVER_STOPPED)
        except Exception as error:
            status = handler_status(error, "/v2", self._status_of)
            await _send_status(request, self._with_remedy(status))
        finally:
            self._tasks.discard(task)

    async def _route(self, request: Request) -> None:
        if self._closing:
            raise EtcdError(v3.SERVER_STOPPED)
        await self._basic_auth.log_in(request)
        section, _, name = to_text(request.path).removeprefix("/v2/").partition("/")
        match section:
            case "keys":
                if request.method in WRITE_METHODS:
                    self._warn_of_history()
                await serve_keys(request, self._hub)
            case "members":
                await serve_members(request, name)
            case "machines":
                await serve_machines(request)
            case "stats":
                await serve_stats(request, name)
            case "auth":
                raise HttpError(404, "users and roles are those of the v3 API: use ETCDCTL_API=3")
            case _:
                raise HttpError(404, "Not found")

    def _warn_of_history(self) -> None:
        if not (self._compacts or self._has_warned):
            self._has_warned = True
            log.warning(HISTORY_GROWS)

    def _with_remedy(self, status: Status) -> Status:
        if status != v3.NO_SPACE:
            return status
        revision = self._context.machine.store.current_revision
        remedy = f"free space (kvctl compaction {revision}), then run kvctl alarm disarm"
        if not self._compacts:
            remedy = f"{remedy}; {HISTORY_GROWS}"
        return Status(status.code, f"{status.message}; {remedy}")


async def _send_status(request: Request, status: Status) -> None:
    """Report an error of the v3 API."""
    if request.streaming:
        await request.end_stream()
    elif status in NO_ACCESS:
        await _send_error(request, V2Error(errors.UNAUTHORIZED, "Insufficient credentials"))
    elif request.path.startswith(PREFIX):
        is_invalid = status.code in CLIENT_ERRORS and status != v3.TOO_MANY_REQUESTS
        code = errors.INVALID_FIELD if is_invalid else errors.RAFT_INTERNAL
        await _send_error(request, V2Error(code, status.message))
    else:
        http_status = 409 if status == v3.PEER_URL_EXISTS else HTTP_CODES.get(status.code, 500)
        await request.respond(http_status, {"message": status.message})


async def _send_error(request: Request, error: V2Error) -> None:
    number, text, http_status = error.code
    body = {"errorCode": number, "message": text, "cause": error.cause, "index": error.index}
    await request.respond(http_status, body, error.index)
