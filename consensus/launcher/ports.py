"""Finds free TCP ports on loopback, without races between processes that search at once.

The search binds without ``SO_REUSEADDR``, so it skips ports that another search has reserved.
Servers set this option, and can listen on a reserved port.
"""

from __future__ import annotations

import errno
import secrets
import socket
from typing import Final

from consensus.runtime.addresses import join_address, split_address

HOST: Final = "127.0.0.1"
PORTS: Final = range(24_000, 32_000)
"""Below the kernel's ephemeral ports: an outgoing connection could take one of those while its
member is stopped."""

PORT_ATTEMPTS_MAX: Final = 1000


def free_ports(count: int, host: str = HOST) -> list[int]:
    """Return different free ports. Other searches skip them for about a minute."""
    ports: list[int] = []
    while len(ports) < count:
        with _bind_free_port(host) as server:
            port = server.getsockname()[1]
            # The side that closes a connection first keeps its port in the state TIME_WAIT.
            server.listen()
            with socket.create_connection((host, port)):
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
        holder = _bind_free_port(HOST)
        address = join_address(*holder.getsockname())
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


def _bind_free_port(host: str) -> socket.socket:
    holder = socket.socket()
    for _ in range(PORT_ATTEMPTS_MAX):
        try:
            holder.bind((host, secrets.choice(PORTS)))
        except OSError:
            continue
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return holder
    holder.close()
    raise OSError(f"{host} has no free port between {PORTS[0]} and {PORTS[-1]}")
