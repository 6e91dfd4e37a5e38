"""Redirects connections between members through proxies, for fault tests.

The environment variable ``RAFTYARD_PEER_DIAL`` maps peers' addresses to those of proxies. Addresses
that members announce do not change. The map's keys are addresses, because a member that joins has
an address before it has an id.
"""

from __future__ import annotations

from typing import Final

from consensus.errors import ConfigError
from consensus.runtime.net.addresses import split_members

PEER_DIAL_VARIABLE: Final = "RAFTYARD_PEER_DIAL"
"""Environment variable: "host:port=host:port,...", a peer's address and that of its proxy."""


def read_peer_dial(text: str) -> dict[str, str]:
    """Return the proxies in the value of ``RAFTYARD_PEER_DIAL``, by the peers' addresses.

    Raises:
        ConfigError: an item is not host:port=host:port.
    """
    form = "host:port=host:port"
    dial = dict(split_members(text, PEER_DIAL_VARIABLE, form))
    for own, proxy in dial.items():
        if ":" not in own or ":" not in proxy:
            raise ConfigError(f"{PEER_DIAL_VARIABLE}: expected {form}, got '{own}={proxy}'")
    return dial
