"""The DNS server of the members' hosts, which can answer late, never, or with a dead address."""

from __future__ import annotations

import asyncio
import math
from typing import Any, Final

import attrs
import dns.exception
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset

DEAD_ADDRESS: Final = "198.18.0.2"
"""No host has it; packets to it are dropped."""


@attrs.define(eq=False)
class NameFault:
    """A change to the answers for some names; ``queries`` counts the affected ones.

    Args:
        delay_s: infinite for no answer.
        dead_address: whether answers begin with ``DEAD_ADDRESS``.
    """

    names: frozenset[str]
    delay_s: float = 0.0
    dead_address: bool = False
    queries: int = 0


class NameServer(asyncio.DatagramProtocol):
    """Answers queries for the names in ``addresses``, and forwards none."""

    def __init__(self) -> None:
        self.addresses: dict[str, str] = {}
        self.faults: set[NameFault] = set()
        self._transport: asyncio.DatagramTransport | None = None

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def close(self) -> None:
        if self._transport is not None:
            self._transport.close()
            self._transport = None

    def datagram_received(self, data: bytes, sender: Any) -> None:
        try:
            query = dns.message.from_wire(data)
            (question,) = query.question
        except dns.exception.DNSException, ValueError:
            return
        name = question.name.to_text(omit_final_dot=True).lower()
        faults = [fault for fault in self.faults if name in fault.names]
        for fault in faults:
            fault.queries += 1
        response = dns.message.make_response(query, recursion_available=True)
        if name not in self.addresses:
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif question.rdtype == dns.rdatatype.A:
            dead = [DEAD_ADDRESS] if any(fault.dead_address for fault in faults) else []
            for address in (*dead, self.addresses[name]):  # one set each: sets are shuffled
                response.answer.append(dns.rrset.from_text(question.name, 0, "IN", "A", address))
        delay_s = sum(fault.delay_s for fault in faults)
        if math.isfinite(delay_s):
            asyncio.get_running_loop().call_later(delay_s, self._send, response.to_wire(), sender)

    def _send(self, data: bytes, receiver: Any) -> None:
        if self._transport is not None:
            self._transport.sendto(data, receiver)
