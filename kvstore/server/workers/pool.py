"""Starts, restarts and stops the workers of a member, and distributes connections among them."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import time
from collections import deque
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final, NamedTuple

from consensus.runtime.concurrency.supervisor import (
    RECOVERED_S,
    RESTART_MAX_S,
    RESTART_MIN_S,
    TaskSupervisor,
)
from consensus.runtime.logs import get_logger
from kvstore.rpc.app import RequestRouter
from kvstore.server.listeners import STOP_TIMEOUT_S, Clients
from kvstore.server.workers.channel import PING_INTERVAL_S, WorkerConfig
from kvstore.server.workers.dispatch import Dispatcher

log = get_logger(__name__)

START_TIMEOUT_S: Final = 10.0
SUSPECT_PINGS: Final = 2
"""A worker that has not answered as many pings gets no new connections."""
UNANSWERED_PINGS_MAX: Final = 8
"""A worker that has not answered as many pings is replaced, so that its clients reconnect."""
STARTING_PINGS_MAX: Final = 120
"""The same for a worker that is not ready yet."""


class _Worker(NamedTuple):
    pid: int
    dispatcher: Dispatcher
    connections: socket.socket
    """Takes the descriptors of new connections."""


class WorkerPool:
    """The workers of one member."""

    def __init__(self, app: RequestRouter, config: WorkerConfig) -> None:
        self._app = app
        self._config = config
        self._started: list[asyncio.Event] = []
        self._dispatchers: set[Dispatcher] = set()
        self._ready: deque[_Worker] = deque()
        self._stopping = False

    def start(self, workers: int, tasks: TaskSupervisor) -> None:
        """Start the workers; they are killed when ``tasks`` stops."""
        for number in range(1, workers + 1):
            self._started.append(asyncio.Event())
            tasks.start(f"worker {number}", partial(self._keep_running, self._started[-1]))

    async def wait_started(self) -> None:
        """Wait until each worker is ready or has failed, at most ``START_TIMEOUT_S``."""
        await _wait_all(self._started, START_TIMEOUT_S)

    def pids(self) -> list[int]:
        """Return the process IDs of the workers that are ready."""
        return [worker.pid for worker in self._ready]

    def hand_off(self, descriptor: int, clients: Clients) -> bool:
        """Pass a new connection to the next worker; return False if none takes it."""
        for _ in range(len(self._ready)):
            self._ready.rotate()
            worker = self._ready[0]
            if worker.dispatcher.unanswered_pings >= SUSPECT_PINGS:
                continue
            with suppress(OSError):
                socket.send_fds(worker.connections, [bytes([clients])], [descriptor])
                return True
        return False

    async def stop(self) -> None:
        """Let the workers send their pending responses and exit."""
        self._stopping = True
        for dispatcher in self._dispatchers:
            dispatcher.post("on_stop")
        await _wait_all([each.closed for each in self._dispatchers], STOP_TIMEOUT_S + 0.5)

    async def _keep_running(self, started: asyncio.Event) -> None:
        """Replace a worker when it ends. The member stays healthy: other processes serve."""
        delay_s = RESTART_MIN_S
        while not self._stopping:
            began_s = time.monotonic()
            try:
                reason = await self._run(started)
            except OSError as error:
                reason = f"it cannot be started: {error}"
            if time.monotonic() - began_s > RECOVERED_S:
                delay_s = RESTART_MIN_S
            if not self._stopping:
                log.error("a worker failed and will be restarted", reason=reason, delay_s=delay_s)
                await asyncio.sleep(delay_s)
                delay_s = min(2 * delay_s, RESTART_MAX_S)

    async def _run(self, started: asyncio.Event) -> str:
        """Run one worker until it ends; return the reason."""
        async with AsyncExitStack() as cleanup:
            cleanup.callback(started.set)
            channel, other_channel = map(cleanup.enter_context, socket.socketpair())
            connections, other_connections = map(cleanup.enter_context, socket.socketpair())
            connections.setblocking(False)
            with other_channel, other_connections:
                process = _spawn(other_channel.fileno(), other_connections.fileno())
            cleanup.push_async_callback(asyncio.to_thread, process.wait)
            cleanup.callback(process.kill)

            pings_max = STARTING_PINGS_MAX

            def on_ready() -> None:
                nonlocal pings_max
                pings_max = UNANSWERED_PINGS_MAX
                log.info("a worker is ready", pid=process.pid)
                self._ready.append(_Worker(process.pid, dispatcher, connections))
                cleanup.callback(self._ready.remove, self._ready[-1])
                started.set()

            transport, dispatcher = await asyncio.get_running_loop().create_unix_connection(
                partial(Dispatcher, self._app, on_ready), sock=channel.dup()
            )
            cleanup.callback(transport.abort)
            self._dispatchers.add(dispatcher)
            cleanup.callback(self._dispatchers.remove, dispatcher)
            dispatcher.post("on_config", self._config)
            while not dispatcher.closed.is_set():
                if dispatcher.unanswered_pings >= pings_max:
                    return f"process {process.pid} does not respond"
                dispatcher.ping()
                await _wait_all([dispatcher.closed], PING_INTERVAL_S)
        return dispatcher.failure or f"process {process.pid} ended with status {process.returncode}"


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
