"""Starts, restarts and stops the workers of a member, and distributes connections among them."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections import deque
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final

from consensus.runtime.logs import get_logger
from consensus.runtime.supervisor import TaskSupervisor
from kvstore.rpc.app import RequestRouter
from kvstore.server.listeners import STOP_TIMEOUT_S, Clients
from kvstore.server.workers.channel import WorkerConfig
from kvstore.server.workers.dispatch import Dispatcher

log = get_logger(__name__)

START_TIMEOUT_S: Final = 10.0


class WorkerEnded(Exception):
    """A worker has ended while its member runs."""


class WorkerPool:
    """The workers of one member."""

    def __init__(self, app: RequestRouter, config: WorkerConfig) -> None:
        self._app = app
        self._config = config
        self._started: list[asyncio.Event] = []
        self._dispatchers: set[Dispatcher] = set()
        self._ready: deque[socket.socket] = deque()
        """For each worker that can serve, the socket that takes its connections."""
        self._stopping = False

    def start(self, workers: int, tasks: TaskSupervisor) -> None:
        """Start the workers; ``tasks`` replaces those that end, and kills them when it stops."""
        for number in range(1, workers + 1):
            self._started.append(asyncio.Event())
            tasks.start(f"worker {number}", partial(self._run, self._started[-1]))

    async def wait_started(self) -> None:
        """Wait until each worker is ready or has failed, at most ``START_TIMEOUT_S``."""
        await _wait_all(self._started, START_TIMEOUT_S)

    def hand_off(self, descriptor: int, clients: Clients) -> bool:
        """Pass a new connection to the next worker; return False if none takes it."""
        for _ in range(len(self._ready)):
            self._ready.rotate()
            with suppress(OSError):
                socket.send_fds(self._ready[0], [bytes([clients])], [descriptor])
                return True
        return False

    async def stop(self) -> None:
        """Let the workers send their pending responses and exit."""
        self._stopping = True
        for dispatcher in self._dispatchers:
            dispatcher.post("on_stop")
        await _wait_all([each.closed for each in self._dispatchers], STOP_TIMEOUT_S + 0.5)

    async def _run(self, started: asyncio.Event) -> None:
        """Run one worker until it ends."""
        async with AsyncExitStack() as cleanup:
            cleanup.callback(started.set)
            channel, other_channel = map(cleanup.enter_context, socket.socketpair())
            connections, other_connections = map(cleanup.enter_context, socket.socketpair())
            connections.setblocking(False)
            with other_channel, other_connections:
                process = _spawn(other_channel.fileno(), other_connections.fileno())
            cleanup.push_async_callback(asyncio.to_thread, process.wait)
            cleanup.callback(process.kill)

            def on_ready() -> None:
                log.info("a worker is ready", pid=process.pid)
                self._ready.append(connections)
                cleanup.callback(self._ready.remove, connections)
                started.set()

            transport, dispatcher = await asyncio.get_running_loop().create_unix_connection(
                partial(Dispatcher, self._app, on_ready), sock=channel.dup()
            )
            cleanup.callback(transport.abort)
            self._dispatchers.add(dispatcher)
            cleanup.callback(self._dispatchers.remove, dispatcher)
            dispatcher.post("on_config", self._config)
            await dispatcher.closed.wait()
        if not self._stopping:
            raise WorkerEnded(f"process {process.pid} ended with status {process.returncode}")


def _spawn(*descriptors: int) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        [sys.executable, "-P", "-m", "kvstore.server.workers", *map(str, descriptors)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        pass_fds=descriptors,
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        start_new_session=True,  # Ctrl-C is for the main process.
    )


async def _wait_all(events: list[asyncio.Event], timeout_s: float) -> None:
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            for event in events:
                await event.wait()
