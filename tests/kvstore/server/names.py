"""A DNS server on loopback, for tests of discovery."""

from __future__ import annotations

import socketserver
import sys
import threading
from collections.abc import Iterator
from typing import Any

import dns.asyncresolver
import dns.message
import dns.rcode
import dns.rrset
import pytest

WITH_NAME_SERVER = """
import dns.asyncresolver
from kvstore.cli.server import main
resolver = dns.asyncresolver.default_resolver = dns.asyncresolver.Resolver(configure=False)
resolver.port, resolver.nameservers = {port}, ["127.0.0.1"]
main()
"""
"""The server with another name server; resolv.conf cannot name a port."""


class NameServer(socketserver.UDPServer):
    """Answers with SRV records for localhost; ``ports`` has None for a name that fails."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.ports: dict[str, list[str] | None] = {}
        self.command = (sys.executable, "-c", WITH_NAME_SERVER.format(port=self.server_address[1]))

    def finish_request(self, request: Any, client_address: Any) -> None:
        response = dns.message.make_response(dns.message.from_wire(request[0]))
        name = str(response.question[0].name)
        if ports := self.ports.get(name):
            records = [f"0 0 {port} localhost." for port in ports]
            response.answer.append(dns.rrset.from_text_list(name, 0, "IN", "SRV", records))
        else:
            response.set_rcode(dns.rcode.SERVFAIL if name in self.ports else dns.rcode.NXDOMAIN)
        self.socket.sendto(response.to_wire(), client_address)


@pytest.fixture
def names(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    with NameServer() as server:
        resolver = dns.asyncresolver.Resolver(configure=False)
        resolver.port, resolver.nameservers = server.server_address[1], ["127.0.0.1"]
        monkeypatch.setattr(dns.asyncresolver, "default_resolver", resolver)
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()
