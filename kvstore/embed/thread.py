"""One run of an embedded member, in a thread with its own event loop."""

from __future__ import annotations

import asyncio
import selectors
import socket
from typing import Any

from consensus.errors import Halted, Stopped
from consensus.runtime.concurrency.loopthread import LoopThread
from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.system.loops import server_loop_class
from consensus.types import Role
from kvstore.server.config import ServerConfig
from kvstore.server.lifetime import run_member
from kvstore.server.member import Server

log = get_logger("kvstore")


class MemberThread:
    """Begins to start a member. Other threads wait for the member and stop it.

    Only the member's loop changes the attributes. It sets ``failure`` before ``has_ended``, so
    another thread that sees the end also sees its cause.
    """

    def __init__(self, config: ServerConfig) -> None:
        self.config = config
        self.failure: Exception | None = None
        self.has_ended = False
        self._server: Server | None = None
        self._ready_or_ended = asyncio.Event()
        self._ended = asyncio.Event()
        self._thread = LoopThread("kvstore member", _new_loop)
        self._stopping: asyncio.Future[str] = self._thread.loop.create_future()
        self._thread.call_soon(lambda: self._thread.spawn(self._run()))

    def wait_ready(self, timeout_s: float | None) -> None:
        """Block until the member serves clients; raise the error that has ended it."""
        if not self._wait(self._ready_or_ended, timeout_s):
            raise TimeoutError(
                f"member {self.config.name} was not ready within {timeout_s:g} s. It needs a "
                f"majority of {', '.join(self.config.initial_cluster)}; start the members of one "
                "program with start(wait=False)"
            )
        if self.has_ended:
            raise Stopped(f"member {self.config.name} was stopped")

    def wait_ended(self, timeout_s: float | None) -> bool:
        """Return whether the member has ended in time; raise the error that has ended it."""
        return self._wait(self._ended, timeout_s)

    def is_leader(self) -> bool:
        """Return whether the member serves clients and regards itself as the leader."""

        async def read() -> bool:
            return (
                self._server is not None and self._server.node.status().engine.role is Role.LEADER
            )

        try:
            return self._thread.run(read(), writes=False)
        except Stopped:
            return False

    def stop(self) -> None:
        """Stop the member and its thread, also during the start."""
        self._thread.close(self._stop())

    def _wait(self, event: asyncio.Event, timeout_s: float | None) -> bool:
        async def wait() -> bool:
            try:
                async with asyncio.timeout(timeout_s):
                    return await event.wait()
            except TimeoutError:
                return False

        try:
            is_set = self._thread.run(wait(), writes=False)
        except Stopped:
            is_set = True
        if self.failure is not None:
            raise self.failure
        return is_set

    async def _run(self) -> None:
        asyncio.get_running_loop().set_exception_handler(log_loop_error)
        for warning in self.config.warnings:
            log.warning(warning)
        try:
            self.failure = await run_member(self.config, self._stopping, on_ready=self._on_ready)
        except Exception as error:
            self.failure = error
        except BaseException as error:
            self.failure = Halted(f"the member's event loop has ended: {error!r}")
            raise
        finally:
            self._server = None
            self.has_ended = True
            self._ready_or_ended.set()
            self._ended.set()

    def _on_ready(self, server: Server) -> None:
        self._server = server
        self._ready_or_ended.set()

    async def _stop(self) -> None:
        self._stopping.set_result("stop()")
        await self._ended.wait()


class _GuestLoop(server_loop_class()):  # type: ignore[misc]
    """A loop that resolves addresses without the thread pool of libuv.

    The threads of that pool never end. A forked child joins them at its exit, although it does not
    have them, and then crashes or hangs. ``sock_connect`` resolves even an IP address.
    """

    async def getaddrinfo(self, host: Any, port: Any, **hints: Any) -> Any:
        return await asyncio.to_thread(socket.getaddrinfo, host, port, **hints)


def _new_loop(unused: selectors.BaseSelector) -> asyncio.AbstractEventLoop:
    """Return the kind of event loop that the command uses."""
    unused.close()
    return _GuestLoop()
