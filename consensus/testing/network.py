"""Connects members of one process through socket pairs, which a test can cut or disturb."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Collection, Coroutine
from typing import Any, Final, cast

from consensus.launcher.ports import HOST
from consensus.runtime.net.addresses import join_address

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]
Accepted = Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]

_RELAY_BYTES: Final = 256 * 1024


class LocalNetwork:
    """The connections between members, which run in different threads.

    It opens no TCP port, unless a member is given one with ``listen``. Only these ports use
    ``tls``.
    """

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self._tls = tls
        self.separated: frozenset[str] = frozenset()
        """The members on one side of the partition."""
        self.delays_s: dict[str, float] = {}
        """How long the data from and to a member wait; see ``delay``."""
        self.silent: frozenset[tuple[str, str]] = frozenset()
        """The senders and receivers between which no data arrive; see ``silence``."""
        self._lock = threading.Lock()
        self._ports: dict[str, LocalPort] = {}
        self._links: dict[socket.socket, set[str]] = {}
        """A duplicate of one end of each connection, with the members that it connects."""
        self._listeners: dict[str, socket.socket] = {}
        self._addresses: dict[str, str] = {}

    def address(self, name: str) -> str:
        """Return the address of a member."""
        return self._addresses.get(name, f"{name}.invalid:1")

    async def listen(self, name: str) -> None:
        """Give a member an address on loopback, at which a joining member can ask it."""
        if name not in self._listeners:
            listener = self._listeners[name] = socket.create_server((HOST, 0))
            listener.setblocking(False)
            self._addresses[name] = join_address(*listener.getsockname())
            asyncio.get_running_loop().add_reader(listener, self._accept, name)

    async def close(self) -> None:
        """Close the ports of ``listen``."""
        while self._listeners:
            with self._listeners.popitem()[1] as listener:
                asyncio.get_running_loop().remove_reader(listener)

    def _accept(self, name: str) -> None:
        with contextlib.suppress(BlockingIOError, ConnectionError), self._lock:
            connection, _ = self._listeners[name].accept()
            if (port := self._ports.get(self.address(name))) is None:
                connection.close()
            else:
                port.receive(connection, self._tls)

    def separate(self, names: Collection[str]) -> None:
        """Allow no connections between these members and the others."""
        with self._lock:
            self.separated = frozenset(names)
            self._cut(self._is_separated)

    def delay(self, name: str, delay_s: float) -> None:
        """Let a member's data take one to two times ``delay_s`` in each direction.

        Connections without a delay have no relay, so they end when a delay begins.
        """
        with self._lock:
            if delay_s and not self.delays_s.get(name):
                self._cut(lambda ends: name in ends)
            self.delays_s[name] = delay_s

    def silence(self, directions: Collection[tuple[str, str]]) -> None:
        """Hold back the data from each sender to its receiver, until a later call omits the pair.

        The connections stay open, as with lost packets. The receiver just does not read them.
        """
        with self._lock:
            changed = self.silent.symmetric_difference(directions)
            self.silent = frozenset(directions)
            for receiver in {receiver for _, receiver in changed}:
                if port := self._ports.get(self.address(receiver)):
                    port.follow_silence()

    def attach(self, port: LocalPort) -> None:
        with self._lock:
            if not port.is_detached:
                self._ports[self.address(port.name)] = port
                self._cut(lambda ends: port.name in ends)

    def detach(self, port: LocalPort) -> None:
        """End the connections of a member, and refuse new ones."""
        name = port.name
        with self._lock:
            port.is_detached = True
            self._ports.pop(self.address(name), None)
            self._cut(lambda ends: name in ends)

    def connect(self, source: str, address: str) -> tuple[socket.socket, str]:
        """Return a new connection, and the member at its other end."""
        with self._lock:
            port = self._ports.get(address)
            is_attached = self.address(source) in self._ports
            if port is None or not is_attached or self._is_separated({source, port.name}):
                raise ConnectionRefusedError
            near, far = socket.socketpair()
            self._links[near.dup()] = ends = {source, port.name}
            if self._delay_s(ends):
                near_end, (far_end, far) = far, socket.socketpair()
                for pair in (near_end, far_end.dup()), (far_end, near_end.dup()):
                    threading.Thread(target=self._relay, args=(*pair, ends), daemon=True).start()
            port.receive(far, sender=source)
            return near, port.name

    def _delay_s(self, ends: set[str]) -> float:
        return max(self.delays_s.get(name, 0) for name in ends)

    def _relay(self, source: socket.socket, target: socket.socket, ends: set[str]) -> None:
        with source, target:
            with contextlib.suppress(OSError):
                while data := source.recv(_RELAY_BYTES):
                    time.sleep(self._delay_s(ends))
                    target.sendall(data)
            with contextlib.suppress(OSError):
                target.shutdown(socket.SHUT_RDWR)  # ends the relay of the other direction too

    def _is_separated(self, ends: set[str]) -> bool:
        return len(ends & self.separated) == 1

    def _cut(self, condition: Callable[[set[str]], bool]) -> None:
        for link in [link for link, ends in self._links.items() if condition(ends)]:
            del self._links[link]
            with link, contextlib.suppress(OSError):
                link.shutdown(socket.SHUT_RDWR)


class LocalPort:
    """The ``SharedPort`` of one member."""

    def __init__(self, network: LocalNetwork, name: str) -> None:
        self.name = name
        self.is_detached = False
        self._network = network
        self._tasks: set[asyncio.Task[object]] = set()
        self._senders: dict[asyncio.Transport, str] = {}
        """The member at the other end of each connection."""
        self._unread: set[asyncio.Transport] = set()

    def accept_peers(self, accepted: Accepted) -> None:
        """Accept connections until the loop cancels its tasks, also if the member stops itself.

        A connection that arrived later would start a task that the ending loop never finishes.
        """
        self._accepted = accepted
        self._loop = asyncio.get_running_loop()
        self._network.attach(self)
        until_cancelled = self._start_task(asyncio.Event().wait())
        until_cancelled.add_done_callback(lambda _: self._network.detach(self))

    def _start_task(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[object]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def connect_peer(self, address: str) -> Streams:
        connection, peer = self._network.connect(self.name, address)
        reader, writer = await asyncio.open_connection(sock=connection)
        self._senders[cast(asyncio.Transport, writer.transport)] = peer
        self._pause_silent()
        return reader, writer

    def follow_silence(self) -> None:
        """Let the connections follow ``LocalNetwork.silent``; called in another thread."""
        with contextlib.suppress(RuntimeError):  # the member was stopped
            self._loop.call_soon_threadsafe(self._pause_silent)

    def _pause_silent(self) -> None:
        for transport, sender in list(self._senders.items()):
            if transport.is_closing():
                del self._senders[transport]
                self._unread.discard(transport)
            elif (sender, self.name) in self._network.silent:
                self._unread.add(transport)
                transport.pause_reading()
            elif transport in self._unread:
                self._unread.remove(transport)
                transport.resume_reading()

    def receive(
        self, connection: socket.socket, tls: ssl.SSLContext | None = None, sender: str = ""
    ) -> None:
        """Accept a connection; called in another member's thread.

        A loop that ends drops the callbacks and tasks that have not begun. The connection is then
        closed, so that the other member notices the end.
        """

        async def accept() -> None:
            close_if_dropped.detach()
            protocol = asyncio.StreamReaderProtocol(asyncio.StreamReader(), self._accepted)
            with contextlib.suppress(OSError):  # the handshake has failed
                transport, _ = await self._loop.connect_accepted_socket(
                    lambda: protocol, connection, ssl=tls
                )
                self._senders[transport] = sender
                self._pause_silent()

        close_if_dropped = weakref.finalize(accept, connection.close)
        try:
            self._loop.call_soon_threadsafe(lambda: self._start_task(accept()))
        except RuntimeError:  # the member was stopped
            close_if_dropped()
