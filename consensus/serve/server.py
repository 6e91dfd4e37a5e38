"""Serves a ``Node`` that the program has created itself."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping, Sequence
from types import MappingProxyType

from consensus.hosting.process import run_process
from consensus.hosting.runner import Runner
from consensus.node.node import Node
from consensus.runtime.extras import needs_extra
from consensus.runtime.supervisor import TaskSupervisor, Work

with needs_extra("server"):
    from consensus.hosting.port import ClientPort


class NodeServer:
    """Serves a node to clients.

    Args:
        node: started by the caller.
        addresses: "host:port" to listen on; bound by the constructor.
        tasks: background tasks of the process; the status lists those that fail.

    Raises:
        ConfigError: an address cannot be bound.
    """

    def __init__(
        self, node: Node, addresses: Sequence[str], tasks: TaskSupervisor | None = None
    ) -> None:
        runner = Runner.of(node)
        runner.tasks = tasks or runner.tasks
        self._port = ClientPort(runner, addresses)
        self._port.bind()

    async def run(self, tls: ssl.SSLContext | None = None) -> None:
        """Serve until cancelled, with TLS if a context is given."""
        self._port.tls = tls
        try:
            await self._port.start()
            await asyncio.Event().wait()
        finally:
            await self._port.stop()

    def close(self) -> None:
        """Close the listening sockets. Safe to call twice."""
        self._port.close()


async def serve(
    node: Node,
    addresses: Sequence[str],
    background: Mapping[str, Work] = MappingProxyType({}),
    tls: ssl.SSLContext | None = None,
) -> str:
    """Start ``node`` and serve it until SIGTERM, SIGINT or a halt, whose reason it returns.

    ``background`` has further tasks of the process by name, which are restarted when they fail.
    """
    runner = Runner.of(node)
    runner.ports.append(ClientPort(runner, addresses, tls))
    runner.background |= background
    return await run_process(runner, addresses)
