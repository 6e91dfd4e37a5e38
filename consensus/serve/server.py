"""Serves one node to clients over HTTP until the process is told to stop."""

from __future__ import annotations

import asyncio
import signal
import socket
import ssl
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Final

from consensus.errors import ConfigError
from consensus.machines.machine_set import MachineSet
from consensus.node.node import Node
from consensus.node.timers import propose_due_commands
from consensus.runtime.logoutput import retry_outputs_forever
from consensus.runtime.logs import get_logger, log_loop_error
from consensus.runtime.sockets import listen
from consensus.runtime.supervisor import TaskSupervisor, Work
from consensus.runtime.systemd import ServiceNotifier
from consensus.serve.application import NodeApplication
from consensus.serve.http1 import Http1Server

log = get_logger(__name__)

STOP_TIMEOUT_S: Final = 2.0


class NodeServer:
    """Serves a node to clients.

    Args:
        node: started by the caller.
        addresses: "host:port" to listen on; bound by the constructor.
        tasks: background tasks of the process.

    Raises:
        ConfigError: an address cannot be bound.
    """

    def __init__(
        self, node: Node, addresses: Sequence[str], tasks: TaskSupervisor | None = None
    ) -> None:
        self._sockets: list[socket.socket] = []
        for address in addresses:
            host, _, port = address.rpartition(":")
            try:
                self._sockets.append(listen(host.strip("[]"), int(port)))
            except OSError as error:
                self.close()
                reason = error.strerror or error
                raise ConfigError(f"cannot listen for clients on {address}: {reason}") from None
        self._server = Http1Server(NodeApplication(node, tasks), self._sockets)

    async def run(self, tls: ssl.SSLContext | None = None) -> None:
        """Serve until cancelled, with TLS if a context is given."""
        try:
            await self._server.start(tls)
            await asyncio.Event().wait()
        finally:
            await self._server.stop(STOP_TIMEOUT_S)

    def close(self) -> None:
        """Close the listening sockets. Safe to call twice."""
        for listening in self._sockets:
            listening.close()


async def serve(
    node: Node,
    addresses: Sequence[str],
    background: Mapping[str, Work] = MappingProxyType({}),
    tls: ssl.SSLContext | None = None,
) -> str:
    """Start ``node``, serve it until SIGTERM, SIGINT or an error, and stop it.

    Args:
        node: not started yet.
        addresses: "host:port" to listen on for clients.
        background: further tasks of the process by name, restarted when they fail.
        tls: context of the client port; None for plain HTTP.

    Returns:
        the error that ended it, or an empty string.

    Raises:
        ConfigError, StorageError: the node cannot start.
    """
    tasks = TaskSupervisor(lambda error: node.halt(str(error)))
    server = NodeServer(node, addresses, tasks)
    systemd = ServiceNotifier()
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(log_loop_error)
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    for name, work in {**background, "systemd notification": systemd.run}.items():
        tasks.start(name, work)
    tasks.start("log outputs", retry_outputs_forever)
    try:
        await node.start()
        if isinstance(node.machine, MachineSet):
            tasks.start("timers", lambda: propose_due_commands(node))
        log.info("ready", name=node.engine.node_id, clients=list(addresses))
        halted = asyncio.create_task(node.wait_halted())
        serving = asyncio.create_task(server.run(tls))
        waiting = {halted, serving, asyncio.create_task(stop.wait())}
        systemd.ready("Serving clients")
        done, pending = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        systemd.stopping()
        for task in pending:
            task.cancel()
        await asyncio.gather(*pending, return_exceptions=True)
        if halted in done:
            return halted.result()
        if serving in done and (error := serving.exception()) is not None:
            return f"clients cannot be served: {type(error).__name__}: {error}"
        return ""
    finally:
        await tasks.stop()
        server.close()
        await node.stop()
