"""TCP ports for the processes of a run."""

from __future__ import annotations

import errno
import secrets
import socket
from typing import Final

HOST: Final = "127.0.0.1"
PORTS: Final = range(24_000, 32_000)
"""Below the kernel's ephemeral ports, which outgoing connections use."""

PORT_ATTEMPTS_MAX: Final = 1000


class ReservedPorts:
    """Ports that other runs do not choose, even while a member is down or a link is closed.

    Each port has a bound socket that does not listen. A server that sets ``SO_REUSEADDR`` can
    listen on the port; without one, connections are refused.
    """

    def __init__(self) -> None:
        self._sockets: dict[str, socket.socket] = {}

    def reserve(self) -> str:
        """Reserve a free port, and return its "host:port"."""
        holder = socket.socket()
        for _ in range(PORT_ATTEMPTS_MAX):
            port = secrets.choice(PORTS)
            try:
                holder.bind((HOST, port))
            except OSError:
                continue
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            self._sockets[f"{HOST}:{port}"] = holder
            return f"{HOST}:{port}"
        holder.close()
        raise OSError(f"{HOST} has no free port between {PORTS[0]} and {PORTS[-1]}")

    def release(self) -> list[str]:
        """Release all ports, and return their addresses."""
        sockets, self._sockets = self._sockets, {}
        for holder in sockets.values():
            holder.close()
        return list(sockets)


def is_in_use(address: str) -> bool:
    """Whether a server cannot listen on "host:port", because another process does."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_server((host, int(port))).close()
    except OSError as error:
        return error.errno == errno.EADDRINUSE
    return False


def free_ports(count: int) -> list[int]:
    """Return different ports that are free now."""
    ports = ReservedPorts()
    try:
        return [int(ports.reserve().rpartition(":")[2]) for _ in range(count)]
    finally:
        ports.release()
