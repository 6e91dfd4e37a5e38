"""Finds the members in the SRV records of a domain (``--discovery-srv``)."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

import dns.asyncresolver
import dns.exception
import dns.resolver

from consensus.errors import ConfigError
from kvstore.flags.members import Members, same_address
from kvstore.flags.urls import Url, parse_url
from kvstore.server.discovery.settings import SrvDiscovery

SERVICES: Final = {"https": "_etcd-server-ssl", "http": "_etcd-server"}
TIMEOUT_S: Final = 10.0


async def find_members(discovery: SrvDiscovery, name: str, advertised: Sequence[Url]) -> Members:
    """Return a member for each record: this one as ``name``, the others named by their address.

    All members must get the same list. So a failed query is an error, and a host that cannot be
    resolved yet stays in the list.
    """
    suffix = f"-{discovery.suffix}" if discovery.suffix else ""
    queries = {
        scheme: f"{service}{suffix}._tcp.{discovery.domain}" for scheme, service in SERVICES.items()
    }
    urls: dict[str, Url] = {}
    for scheme, query in queries.items():
        for address in await lookup(query):
            url = parse_url(f"{scheme}://{address}", "discovery-srv")
            if url.address not in urls or url.secure == advertised[0].secure:
                urls[url.address] = url
    if not urls:
        raise ConfigError(f"--discovery-srv: no SRV records for {' or '.join(queries.values())}")
    own = await asyncio.to_thread(_own_url, list(urls.values()), advertised)
    if own is None:
        raise ConfigError(
            f"--discovery-srv: cannot find local member {name!r} in SRV records: they have "
            f"{', '.join(url.text for url in urls.values())}, and --initial-advertise-peer-urls "
            f"is {','.join(url.text for url in advertised)}"
        )
    return {name if url is own else address: (url,) for address, url in urls.items()}


def _own_url(urls: Sequence[Url], advertised: Sequence[Url]) -> Url | None:
    pairs = [(url, own) for url in urls for own in advertised if url.scheme == own.scheme]
    pairs.sort(key=lambda pair: pair[0].address != pair[1].address)  # these need no resolver
    return next((url for url, own in pairs if same_address(url, own)), None)


async def lookup(query: str) -> list[str]:
    """Return "host:port" of each record. Raises ``ConfigError`` if the query fails."""
    try:
        answer = await dns.asyncresolver.resolve(query, "SRV", search=True, lifetime=TIMEOUT_S)
    except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
        return []
    except dns.exception.DNSException as error:
        raise ConfigError(f"--discovery-srv: the query for {query} failed: {error}") from None
    hosts = ((str(record.target).rstrip(".").lower(), record.port) for record in answer)
    return sorted(f"{host}:{port}" for host, port in hosts if host)  # "." means: no such service
