"""Finds the endpoints in the SRV records of a domain (``--discovery-srv``)."""

from __future__ import annotations

import asyncio
from typing import Final

import click

from consensus.errors import ConfigError
from kvstore.cli.kvctl.failures import Failure
from kvstore.server.discovery.srv import lookup

SERVICES: Final = {"https": "_etcd-client-ssl", "http": "_etcd-client"}


def find_endpoints(domain: str, name: str, *, insecure: bool) -> list[str]:
    """Return the URL of each record; those without TLS only if ``insecure``. Fails if none is left.

    Args:
        name: the suffix of the services, if a domain has several clusters.
    """
    suffix = f"-{name}" if name else ""
    urls, reasons = [], []
    for scheme, service in SERVICES.items():
        query = f"{service}{suffix}._tcp.{domain}"
        try:
            addresses = asyncio.run(lookup(query))
        except ConfigError as error:
            reasons.append(str(error))
            continue
        reasons.append(f"{query} has {'only insecure' if addresses else 'no'} SRV records")
        for address in addresses:
            if insecure or scheme == "https":
                urls.append(f"{scheme}://{address}")
            else:
                click.echo(f'ignoring discovered insecure endpoint "http://{address}"', err=True)
    if not urls:
        raise Failure(f"no endpoints were discovered: {'; '.join(reasons)}")
    return urls
