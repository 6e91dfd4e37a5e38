"""Parses addresses ("host:port") and lists of members ("name=address,...")."""

from __future__ import annotations

import ipaddress
from typing import Final

from consensus.errors import ConfigError

PORT_MAX: Final = 65535
SHOWN_MAX: Final = 200
"""Characters of a wrong value in a message."""


class AddressError(ConfigError, ValueError):
    """An address or a list of members has the wrong form."""


def split_address(address: str, *, listen: bool = False) -> tuple[str, int]:
    """Return host and port of "host:port" or "[host]:port".

    Args:
        listen: also accept an empty host, and port 0.

    Raises:
        AddressError: it has another form, or the port is out of range.
    """
    host, colon, digits = address.rpartition(":")
    host = host.strip("[]")
    if colon and "/" not in host and digits.isascii() and digits.isdigit() and len(digits) < 10:
        port = int(digits)
        if port <= PORT_MAX and (listen or (host and port)):
            return host, port
    raise AddressError(f"{address[:SHOWN_MAX]!r} is not of the form host:port")


def is_ip_address(host: str) -> bool:
    """Return whether a host is an IPv4 or IPv6 address, and not a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def join_address(host: str, port: int) -> str:
    """Return "host:port", with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_members(text: str, source: str, form: str = "NAME=PEER_URL") -> list[tuple[str, str]]:
    """Return the pairs of "name=address,name=address,...". A name may occur several times.

    White space and empty items are ignored. The caller checks the addresses.

    Args:
        source: the flag or variable that has this value, for the error message.
        form: of one item, for the error message.

    Raises:
        AddressError: an item lacks its name or its address.
    """
    pairs = []
    for item in filter(None, map(str.strip, text.split(","))):
        name, _, address = map(str.strip, item.partition("="))
        if not name or not address:
            raise AddressError(f"{source}: expected {form}, got {item[:SHOWN_MAX]!r}")
        pairs.append((name, address))
    return pairs


def check_address(argument: str, address: object) -> None:
    """Raise ``ConfigError`` unless ``address`` is "host:port"."""
    try:
        if isinstance(address, str) and "://" not in address:
            split_address(address)
            return
    except ConfigError:
        pass
    raise ConfigError(f'{argument}: {address!r} is not an address such as "10.0.0.1:7001"')
