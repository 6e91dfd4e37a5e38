"""Finds free TCP ports on loopback, without races between processes that search at once.

The search binds without ``SO_REUSEADDR``, so it skips ports that another search has reserved.
Servers set this option, and can listen on a reserved port.

Only Linux allows that. On other systems, a search reserves a port by binding its *marker*, which is
another port.
"""

from __future__ import annotations

import errno
import secrets
import socket
from typing import Final

from consensus.runtime.net.addresses import join_address, split_address
from consensus.runtime.system.sockets import can_bind_twice

HOST: Final = "127.0.0.1"
PORTS: Final = range(24_000, 32_000)
"""Below the kernel's ephemeral ports: an outgoing connection could take one of those while its
member is stopped."""

MARKER_OFFSET: Final = 10_000
"""Markers are also below the ephemeral ports of macOS and Windows."""

PORT_ATTEMPTS_MAX: Final = 1000


def free_ports(count: int, host: str = HOST) -> list[int]:
    """Return different free ports. Other searches skip them for about a minute."""
    ports: list[int] = []
    while len(ports) < count:
        port, server = _reserve(host)
        with server:
            # The side that closes a connection first keeps its port in the state TIME_WAIT.
            server.listen()
            with socket.create_connection(server.getsockname()):
                server.accept()[0].close()
        if port not in ports:
            ports.append(port)
    return ports


def free_addresses(count: int) -> list[str]:
    """Return "host:port" for each of ``free_ports``."""
    return [join_address(HOST, port) for port in free_ports(count)]


class ReservedPorts:
    """Ports that other searches skip until ``release``, even while no server listens on them."""

    def __init__(self) -> None:
        self._sockets: dict[str, socket.socket] = {}

    def reserve(self) -> str:
        """Reserve a free port, and return its "host:port"."""
        port, holder = _reserve(HOST)
        address = join_address(HOST, port)
        self._sockets[address] = holder
        return address

    def release(self) -> list[str]:
        """Release all ports, and return their addresses."""
        sockets, self._sockets = self._sockets, {}
        for holder in sockets.values():
            holder.close()
        return list(sockets)


def is_in_use(address: str) -> bool:
    """Whether a server cannot listen on "host:port", because another process does."""
    try:
        socket.create_server(split_address(address)).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def _reserve(host: str) -> tuple[int, socket.socket]:
    """Return a free port, and the socket that reserves it."""
    for _ in range(PORT_ATTEMPTS_MAX):
        port = secrets.choice(PORTS)
        holder = socket.socket()
        try:
            if can_bind_twice():
                holder.bind((host, port))
                holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            else:
                holder.bind((host, port + MARKER_OFFSET))
                with socket.socket() as probe:
                    probe.bind((host, port))
        except OSError:
            holder.close()
        else:
            return port, holder
    raise OSError(f"{host} has no free port between {PORTS[0]} and {PORTS[-1]}")
