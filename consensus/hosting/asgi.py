"""Runs a member for as long as an ASGI application, and turns failed calls into HTTP statuses.

Web frameworks catch a handler's exception and answer with 500, so a wrapper cannot simply catch it.
It has to replace that response, and must know which exception has caused it. Starlette sends the
response from its ``except`` block, where ``sys.exception()`` has the cause. Django sends it later,
and announces the cause with a signal. It would be wrong to remember the last failed call instead:
a handler may catch that error, change something, and then fail because of a bug, and a client that
got 503 would repeat the change.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import multiprocessing
import signal
import sys
import threading
from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from contextvars import ContextVar
from http import HTTPStatus
from typing import Any, Final

from consensus.client.wire import encode_error
from consensus.errors import ConfigError, ConsensusError, Refused, Removed, Stopped, StorageError
from consensus.hosting.replica import Replica
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

_Message = MutableMapping[str, Any]
_Receive = Callable[[], Awaitable[_Message]]
_Send = Callable[[_Message], Awaitable[None]]
_Application = Callable[[Any, Any, Any], Awaitable[None]]
_Headers = Iterable[tuple[bytes, bytes]]

CLIENT_PORT: Final = 2379
EXIT_HALTED: Final = 1
EXIT_REMOVED: Final = 78
"""``EX_CONFIG``, after which a supervisor should not restart the process."""
PROBES: Final = {f"/health/{name}": name for name in ("live", "serving", "ready")}

_BUGS: Final = HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN
"""On the client port these blame the caller. Here that is the application, not its client."""
_BODY_HEADERS: Final = b"content-type", b"content-length", b"content-encoding", b"etag"

_caught_by_django: Final[ContextVar[list[BaseException | None]]] = ContextVar("caught by Django")
"""The exceptions of the current request. Views in other threads share the list."""


class AsgiMiddleware:
    """Connects an ASGI application, such as FastAPI's or Django's, to a Raft group.

    Example::

        app = FastAPI()
        app.add_middleware(AsgiMiddleware, replica=replica)

        application = AsgiMiddleware(get_asgi_application(), replica)  # Django

    If a handler does not catch the error of a call, the response has the status 409 for
    ``Refused``, 429 for an overloaded group, 503 for an unavailable one, and 504 if the outcome is
    unknown. Only the message of ``Refused`` is sent to the web client.

    With a ``replica``, the middleware also does the following:

    - It starts the member before the application's own lifespan, and stops it afterwards.
    - It answers ``/health/live``, ``/health/serving`` and ``/health/ready`` with 200 or 503.
    - If the member halts, it shuts the server down. The process exits with 1, or with 78 if the
      member was removed from its group.
    - It opens a client port for the ``raftyard`` commands. This needs the extra ``server``.

    Args:
        app: the application.
        replica: the member of this process, which has not been started. The server must have only
            one worker process. Omit it if the application is a client of the group.
        client_port: the number of the client port, or None for no port. The port is on the peer
            port's host, and needs the same secret or certificates. If another program uses it, the
            member runs without it and reports a problem. ``Replica(client_address=)`` replaces it.

    Raises:
        ConfigError: ``client_port`` is not a port number.
    """

    def __init__(
        self,
        app: Callable[[Any, Any, Any], Awaitable[None]],
        replica: Replica | None = None,
        *,
        client_port: int | None = CLIENT_PORT,
    ) -> None:
        if client_port is not None and not (type(client_port) is int and 0 < client_port < 2**16):
            raise ConfigError(f"client_port= must be from 1 to 65535, or None, not {client_port!r}")
        self._app = app
        self._replica = replica
        if replica is not None:
            replica._client_port = client_port  # noqa: SLF001
        if signals := sys.modules.get("django.core.signals"):
            signals.got_request_exception.connect(_note_exception)
            logging.getLogger("django.request").addFilter(_is_unexpected)

    async def __call__(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        replica = self._replica
        if scope["type"] == "lifespan" and replica is not None:
            await _Lifespan(replica, receive, send).run(self._app, scope)
        elif scope["type"] != "http":
            await self._app(scope, receive, send)
        elif replica is not None and (probe := _probe_of(scope)):
            passes = await _passes(replica, probe)
            status = HTTPStatus.OK if passes else HTTPStatus.SERVICE_UNAVAILABLE
            await _respond(send, status, {probe: passes})
        else:
            await self._handle(scope, receive, send)

    async def _handle(self, scope: _Message, receive: _Receive, send: _Send) -> None:
        caught: list[BaseException | None] = []
        answered: BaseException | None = None
        has_begun = False

        async def send_or_replace(message: _Message) -> None:
            nonlocal answered, has_begun
            if not has_begun and message.get("status") == HTTPStatus.INTERNAL_SERVER_ERROR:
                error = caught[-1] if caught else sys.exception()
                if await _answer_error(send, error, message.get("headers", ())):
                    answered = error
            has_begun = True
            if answered is None:
                await send(message)

        token = _caught_by_django.set(caught)
        try:
            await self._app(scope, receive, send_or_replace)
        except (Refused, ConsensusError) as error:
            if error is not answered and (has_begun or not await _answer_error(send, error)):
                raise
        finally:
            _caught_by_django.reset(token)


def _probe_of(scope: _Message) -> str | None:
    return PROBES.get(scope["path"].removeprefix(scope.get("root_path", "")))


async def _passes(replica: Replica, probe: str) -> bool:
    if probe == "live":  # it must not wait for the other members
        host = replica._host  # noqa: SLF001
        return host is not None and host.runner.is_live
    return bool(getattr(await replica.health.aio(), probe))


def _status_of(error: BaseException | None) -> HTTPStatus | None:
    """Return the status for a call that has failed, or None for a bug of the application."""
    if isinstance(error, Refused):
        return HTTPStatus.CONFLICT
    if isinstance(error, ConsensusError) and (status := encode_error(error)[0]) not in _BUGS:
        return status
    return None


async def _answer_error(send: _Send, error: BaseException | None, headers: _Headers = ()) -> bool:
    """Respond if the error has a status. Messages about the group can quote stored data."""
    status = _status_of(error)
    if status is None:
        return False
    kept = [(name, value) for name, value in headers if name.lower() not in _BODY_HEADERS]
    if status is HTTPStatus.TOO_MANY_REQUESTS:
        kept.append((b"retry-after", b"1"))
    text = str(error) if isinstance(error, Refused) else type(error).__name__
    await _respond(send, status, {"error": text}, kept)
    return True


async def _respond(send: _Send, status: int, fields: object, headers: _Headers = ()) -> None:
    body = json.dumps(fields).encode()
    own = (b"content-type", b"application/json"), (b"content-length", b"%d" % len(body))
    await send({"type": "http.response.start", "status": int(status), "headers": [*headers, *own]})
    await send({"type": "http.response.body", "body": body})


def _note_exception(**_: object) -> None:
    _caught_by_django.get([]).append(sys.exception())


def _is_unexpected(record: logging.LogRecord) -> bool:
    """Keep Django from logging and mailing an error that does not end as status 500."""
    error = record.exc_info[1] if record.exc_info else None
    return _status_of(error) is None or error not in _caught_by_django.get([])


class _Lifespan:
    """Passes the lifespan's messages on to the application, and runs the member around them.

    The server may exit as soon as it gets the last answer, so that is held back until the member
    has saved its state.
    """

    def __init__(self, replica: Replica, receive: _Receive, send: _Send) -> None:
        self._replica = replica
        self._receive = receive
        self._send = send
        self._has_lifespan = False
        """Whether the application has asked for a message. Django's raises an error instead."""
        self._phase = "startup"
        self._last_answer: _Message | None = None
        self._exit_status = 0

    async def run(self, app: _Application, scope: _Message) -> None:
        await self._receive()
        try:
            async with contextlib.AsyncExitStack() as running:
                await self._start_member(running)
                await self._run_application(app, scope)
        except Exception as error:  # without an answer, uvicorn would serve without the member
            self._last_answer = self._last_answer or self._failure(repr(error))
            raise
        finally:
            if self._exit_status and _owns_process():
                await _exit(self._exit_status)
            if self._last_answer is not None:
                await self._send(self._last_answer)

    def _failure(self, text: str) -> _Message:
        return {"type": f"lifespan.{self._phase}.failed", "message": text}

    async def _start_member(self, running: contextlib.AsyncExitStack) -> None:
        try:
            await running.enter_async_context(self._replica)
        except ConsensusError as error:
            text = str(error)
            if type(error) in (ConfigError, StorageError) and multiprocessing.parent_process():
                text += ". If the server has several workers, run only one"
            self._last_answer = self._failure(text)
            self._exit_status = EXIT_REMOVED if isinstance(error, Removed) else 0
            raise
        if _owns_process():
            running.callback(asyncio.create_task(self._shut_down_after_halt()).cancel)

    async def _run_application(self, app: _Application, scope: _Message) -> None:
        try:
            await app(scope, self._receive_for_application, self._send_for_application)
        except Exception:
            if self._has_lifespan:
                raise
        if self._last_answer is None:
            if self._phase == "startup":
                await self._send_for_application({"type": "lifespan.startup.complete"})
                await self._receive()
            self._last_answer = {"type": "lifespan.shutdown.complete"}

    async def _receive_for_application(self) -> _Message:
        if self._has_lifespan:
            return await self._receive()
        self._has_lifespan = True
        return {"type": "lifespan.startup"}

    async def _send_for_application(self, message: _Message) -> None:
        if message["type"] == "lifespan.startup.complete":
            self._phase = "shutdown"
            await self._send(message)
        else:
            self._last_answer = message

    async def _shut_down_after_halt(self) -> None:
        host = self._replica._started()  # noqa: SLF001
        with contextlib.suppress(Stopped):  # the application has stopped the member
            if reason := await host.thread.run_async(host.runner.wait_ended(), writes=False):
                is_removed = (await self._replica.status.aio()).removed
                self._exit_status = EXIT_REMOVED if is_removed else EXIT_HALTED
                log.error("shutting down, because the member has halted", reason=reason)
                signal.raise_signal(signal.SIGTERM)


async def _exit(status: int) -> None:
    """End the server's event loop, and return when that cancels its tasks.

    Raised in the lifespan's task, ``SystemExit`` would only be logged. And if uvicorn finished its
    shutdown, it would repeat our SIGTERM, which a supervisor takes for a requested stop.
    """
    asyncio.get_running_loop().call_soon(sys.exit, status)
    with contextlib.suppress(asyncio.CancelledError):
        await asyncio.Event().wait()


def _owns_process() -> bool:
    """A server in another thread, such as a test client, gets no signals and must not exit."""
    return threading.current_thread() is threading.main_thread()
