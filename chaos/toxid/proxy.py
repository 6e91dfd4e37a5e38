"""One proxy: a listening socket, its connections, and its toxics.

Opening has two steps, so that many proxies can change at one instant: ``bind`` and ``cut`` never
wait, and ``serve`` begins to accept the connections that queue on the bound socket.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
import struct
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Any, Final

from chaos.toxid.link import CUT, Link, Stage, Traffic
from chaos.toxid.toxics import Toxic
from consensus.runtime.logs import get_logger
from consensus.runtime.net.addresses import split_address

CONNECTIONS_MAX: Final = 4096
"""Further connections to one proxy are refused."""
DIAL_TIMEOUT_S: Final = 10.0
WRITE_BUFFER_BYTES_MAX: Final = 64 * 1024
STREAMS: Final = ("upstream", "downstream")

_log = get_logger(__name__)

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Connection:
    """A client socket, a server socket, and a link in each direction.

    A direction is stalled while its gate is closed. ``effects`` counts what each toxic did.
    """

    def __init__(
        self,
        client: _Streams,
        server: _Streams,
        gates: dict[str, asyncio.Event],
        traffic: dict[str, Traffic],
        effects: Counter[str],
        rng_for: Callable[[str], Random],
    ) -> None:
        self._writers = (client[1], server[1])
        self._effects = effects
        self._rng_for = rng_for
        self._stages: list[Stage] = []
        for writer in self._writers:
            writer.transport.set_write_buffer_limits(high=WRITE_BUFFER_BYTES_MAX)
        ends = {"upstream": (client[0], server[1]), "downstream": (server[0], client[1])}
        self.links = {
            stream: Link(reader, writer, gates[stream], traffic[stream], effects, self._close)
            for stream, (reader, writer) in ends.items()
        }

    def add(self, toxic: Toxic, *, fresh: bool) -> None:
        """Add a toxic to its direction's link; ``fresh`` if no byte has passed yet."""

        def touched() -> None:
            self._effects[toxic.name] += 1

        link, rng = self.links[toxic.direction], self._rng_for(toxic.name)
        stage = link.stages[toxic.name] = Stage(link, toxic.choose, rng, touched, fresh)
        self._stages.append(stage)

    async def run(self) -> None:
        """Forward bytes until both directions have ended."""
        try:
            await asyncio.gather(*(link.run() for link in self.links.values()))
        finally:
            self.abort()

    def abort(self) -> None:
        """Close both sockets at once, and discard everything that is held back."""
        for writer in self._writers:
            writer.transport.abort()

    def _close(self, writer: asyncio.StreamWriter) -> None:
        """Close one socket, or reset both if a toxic demands it."""
        if not any(stage.reset_on_close for stage in self._stages):
            writer.close()
            return
        for each in self._writers:
            with contextlib.suppress(OSError):  # with a linger time of 0, closing sends TCP RST
                each.get_extra_info("socket").setsockopt(
                    socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0)
                )
            each.transport.abort()


class Proxy:
    """A named proxy, which forwards connections from ``listen`` to ``upstream`` ("host:port").

    With port 0 the system chooses a port, once. Random choices depend on the seed, the number of
    the connection and the name of the toxic.
    """

    def __init__(self, name: str, listen: str, upstream: str, seed: int) -> None:
        self.name = name
        self.listen = listen
        self.upstream = upstream
        self.enabled = False
        self.toxics: dict[str, Toxic] = {}
        self.traffic = {stream: Traffic() for stream in STREAMS}
        self.effects: Counter[str] = Counter()
        self._seed = seed
        self._gates = {stream: asyncio.Event() for stream in STREAMS}
        self.stall(())
        self._numbers = itertools.count(1)
        self._socket: socket.socket | None = None
        self._server: asyncio.Server | None = None
        self._connections: set[Connection] = set()
        self._tasks: set[asyncio.Task[None]] = set()

    def bind(self) -> None:
        """Listen, or raise OSError or ValueError. Connections queue until ``serve``."""
        self._socket = socket.create_server(socket_address(self.listen), backlog=1024)
        host, port = self._socket.getsockname()[:2]
        self.listen = f"{host}:{port}"
        self.enabled = True

    async def serve(self) -> None:
        if self._socket is not None and self._server is None:
            self._server = await asyncio.start_server(self._accepted, sock=self._socket)

    def cut(self) -> None:
        """Stop listening, and close all connections at once."""
        self.enabled = False
        if self._server is not None:
            self._server.close()
        if self._socket is not None:
            self._socket.close()
        self._server = self._socket = None
        self.effects[CUT] += len(self._connections)
        for task in self._tasks:
            task.cancel()
        for connection in self._connections:
            connection.abort()

    def stall(self, streams: tuple[str, ...]) -> None:
        """Hold back all bytes of these directions, and of no others, without closing anything."""
        for stream, gate in self._gates.items():
            if stream in streams:
                gate.clear()
            else:
                gate.set()

    def add_toxic(self, toxic: Toxic) -> None:
        self.toxics[toxic.name] = toxic
        for connection in self._connections:
            connection.add(toxic, fresh=False)

    def update_toxic(self, toxic: Toxic) -> None:
        """Let all connections use a toxic's new attributes."""
        for connection in self._connections:
            connection.links[toxic.direction].update(toxic.name)

    def remove_toxic(self, name: str) -> None:
        toxic = self.toxics.pop(name)
        del self.effects[name]
        for connection in self._connections:
            connection.links[toxic.direction].remove(name)

    def as_json(self) -> dict[str, Any]:
        """Return the proxy in the API's form, with upstream toxics first."""
        ordered = sorted(self.toxics.values(), key=lambda toxic: STREAMS.index(toxic.direction))
        return {
            "name": self.name,
            "listen": self.listen,
            "upstream": self.upstream,
            "enabled": self.enabled,
            "toxics": [toxic.as_json() for toxic in ordered],
        }

    def _accepted(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._tasks) >= CONNECTIONS_MAX:
            _log.warning("toxid: too many connections", proxy=self.name, max=CONNECTIONS_MAX)
            writer.transport.abort()
            return
        forward = self._forward(next(self._numbers), (reader, writer))
        task = asyncio.get_running_loop().create_task(forward)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _forward(self, number: int, client: _Streams) -> None:
        try:
            if not all(gate.is_set() for gate in self._gates.values()):
                self.effects[CUT] += 1
            for gate in self._gates.values():
                await gate.wait()
            server = await self._dial()
            if server is None:
                return
            connection = Connection(
                client,
                server,
                self._gates,
                self.traffic,
                self.effects,
                lambda toxic: Random(f"{self._seed}/{self.name}/{number}/{toxic}"),
            )
            for toxic in self.toxics.values():
                connection.add(toxic, fresh=True)
            self._connections.add(connection)
            try:
                await connection.run()
            finally:
                self._connections.discard(connection)
        finally:
            client[1].transport.abort()

    async def _dial(self) -> _Streams | None:
        try:
            async with asyncio.timeout(DIAL_TIMEOUT_S):
                return await asyncio.open_connection(*socket_address(self.upstream))
        except OSError as error:
            _log.debug(
                "toxid: cannot connect", proxy=self.name, upstream=self.upstream, error=str(error)
            )
            return None


def socket_address(address: str) -> tuple[str, int]:
    """Split "host:port"; an empty host is loopback."""
    host, port = split_address(address, listen=True)
    return host or "127.0.0.1", port
