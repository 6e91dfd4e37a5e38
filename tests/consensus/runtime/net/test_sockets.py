"""Addresses on which sockets listen."""

from __future__ import annotations

import errno
import socket
from typing import Any

import pytest

from consensus.runtime.net.sockets import client_host, listen
from tests.consensus.runtime.loopback import BOTH, dual_stack, served


@dual_stack
@pytest.mark.parametrize(
    ("host", "hosts"),
    [
        ("::", BOTH),
        ("0.0.0.0", BOTH),
        ("", BOTH),
        ("localhost", ("127.0.0.1",)),
        ("127.0.0.1", ("127.0.0.1",)),
        ("::1", ("::1",)),
    ],
)
def test_addresses_and_their_clients(host: str, hosts: tuple[str, ...]) -> None:
    with listen(host, 0) as bound:
        assert tuple(served(bound)) == hosts


@dual_stack
def test_each_family_separately_on_one_port() -> None:
    with listen("::", 0, one_family=True) as six:
        assert tuple(served(six)) == ("::1",)
        with listen("0.0.0.0", six.getsockname()[1], one_family=True) as four:
            assert tuple(served(four)) == BOTH


@pytest.mark.parametrize("host", ["::", "0.0.0.0"])
def test_a_machine_without_ipv6(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    create = socket.create_server

    def without_ipv6(address: Any, *, family: int = socket.AF_INET, **how: Any) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return create(address, family=family, **how)

    monkeypatch.setattr(socket, "create_server", without_ipv6)
    with listen(host, 0) as bound:
        assert tuple(served(bound)) == ("127.0.0.1",)


def test_a_taken_port_is_an_error() -> None:
    with listen("::", 0) as bound, pytest.raises(OSError, match="in use"):
        listen("::", bound.getsockname()[1])


def test_clients_addresses() -> None:
    assert client_host("::ffff:10.0.0.1") == "10.0.0.1"
    assert client_host("::1") == "::1"
    assert client_host("::ffff:1") == "::ffff:1"
