"""Listening TCP sockets, opened as Go's ``net.Listen`` opens them.

An unspecified address (``[::]``, ``0.0.0.0`` or no host at all) means every address of this
machine, IPv4 and IPv6, on one socket. Python and asyncio limit an IPv6 socket to IPv6 clients.
"""

from __future__ import annotations

import errno
import ipaddress
import socket
from typing import Final

from consensus.runtime.logs import get_logger
from consensus.runtime.system.sockets import set_option

log = get_logger("consensus.runtime.sockets")

UNSPECIFIED: Final = frozenset({"", "0.0.0.0", "::"})
BACKLOG: Final = 1024
IPV4_MAPPED: Final = "::ffff:"  # prefix of the addresses of IPv4 clients on IPv6 sockets
NO_IPV6: Final = frozenset({errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.EPROTONOSUPPORT})
"""Errors on binding an unspecified IPv6 address if the machine has no IPv6."""
KEEPALIVE: Final = {"TCP_KEEPIDLE": 30, "TCP_KEEPALIVE": 30, "TCP_KEEPINTVL": 10, "TCP_KEEPCNT": 6}
"""An idle connection is probed after 30 s, and closed if its host does not answer for 60 s more.
``TCP_KEEPALIVE`` is the name of ``TCP_KEEPIDLE`` on macOS."""


def listen(
    host: str, port: int, *, backlog: int = BACKLOG, one_family: bool = False
) -> socket.socket:
    """Return a listening socket.

    Args:
        host: an address without brackets, or a name, of whose addresses an IPv4 one is preferred.
        port: 0 selects a free port.
        one_family: an unspecified address means only those of its own family.
    """
    if host in UNSPECIFIED and not one_family:
        bound = _listen_everywhere(host, port, backlog)
    else:
        found = socket.getaddrinfo(host or "::", port, type=socket.SOCK_STREAM)
        family, _, _, _, address = min(
            found, key=lambda entry: (entry[0] != socket.AF_INET, needs_zone(str(entry[4][0])))
        )
        bound = socket.create_server((str(address[0]), port), family=family, backlog=backlog)
    # Inherited by accepted connections, on which asyncio does not set them.
    bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for name, value in KEEPALIVE.items():
        set_option(bound, socket.IPPROTO_TCP, name, value)
    return bound


def _listen_everywhere(host: str, port: int, backlog: int) -> socket.socket:
    if socket.has_dualstack_ipv6():
        try:
            return socket.create_server(
                ("::", port), family=socket.AF_INET6, backlog=backlog, dualstack_ipv6=True
            )
        except OSError as error:
            if error.errno not in NO_IPV6:
                raise
    if host == "::":
        log.warning("this machine has no IPv6: [::] serves IPv4 clients only", port=port)
    return socket.create_server(("", port), backlog=backlog)


def needs_zone(ip: str) -> bool:
    """Return whether an IP address is a link-local IPv6 address without a zone such as "%eth0"."""
    return ":" in ip and "%" not in ip and ipaddress.ip_address(ip).is_link_local


def client_host(host: str) -> str:
    """Return the address of a client, without the IPv6 prefix of an IPv4 address."""
    return host.removeprefix(IPV4_MAPPED) if "." in host else host


def is_wildcard(address: str) -> bool:
    """Return whether "host:port" stands for all addresses of a host, as "0.0.0.0:7001" does."""
    host, colon, _ = address.rpartition(":")
    return bool(colon) and host.strip("[]") in UNSPECIFIED
