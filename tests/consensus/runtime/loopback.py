"""The loopback addresses of IPv4 and IPv6."""

from __future__ import annotations

import socket
from collections.abc import Iterator

import pytest

BOTH = ("127.0.0.1", "::1")


def has_dual_stack() -> bool:
    try:
        with socket.create_server(("::1", 0), family=socket.AF_INET6):
            return socket.has_dualstack_ipv6()
    except OSError:
        return False


dual_stack = pytest.mark.skipif(not has_dual_stack(), reason="this machine has no IPv6")


def served(bound: socket.socket) -> Iterator[str]:
    """Yield the loopback addresses at which it accepts connections."""
    for host in BOTH:
        try:
            with socket.create_connection((host, bound.getsockname()[1]), timeout=5):
                yield host
        except OSError:
            continue
