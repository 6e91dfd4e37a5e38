"""etcd's discovery protocol: each member registers, and the first ones form the cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final, Protocol

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.transport.dialling import LogThrottle
from kvstore.flags.golang import shorten
from kvstore.flags.members import Members, parse_members

log = get_logger(__name__)

POLL_MIN_S: Final = 0.1
POLL_MAX_S: Final = 2.0


class Service(Protocol):
    """The keys of one token. Methods raise ``ConnectionError`` if a retry may succeed."""

    flag: str
    size_key: str

    async def size(self) -> str | None:
        """Return the value of ``size_key``."""

    async def registrations(self) -> dict[str, str]:
        """Return "NAME=URL,..." by member ID, in the order of registration."""

    async def register(self, id: str, entry: str) -> None:
        """Add a registration, or repeat it without changing its position."""

    async def close(self) -> None:
        """Close the connection."""


async def join(service: Service, id: str, entry: str) -> Members:
    """Register a member as "NAME=URL,...", and wait until the cluster is complete."""
    throttle, pause_s = LogThrottle(), POLL_MIN_S
    while True:
        try:
            size, entries = await _register(service, id, entry)
            if len(entries) == size:
                return _members(service, entries)
            if throttle.is_due(len(entries)):
                log.info("waiting for members to register", size=size, registered=entries)
        except ConnectionError as error:
            if throttle.is_due(str(error)):
                log.warning("the discovery service cannot be reached", reason=str(error))
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, POLL_MAX_S)


async def _register(service: Service, id: str, entry: str) -> tuple[int, list[str]]:
    """Register if necessary; return the size of the cluster and its entries so far."""
    text = await service.size()
    if text is None:
        raise ConfigError(
            f"--{service.flag}: size key not found: set {service.size_key} to the number of members"
        )
    try:
        size = int(text)
    except ValueError:
        size = 0
    if size < 1:
        raise ConfigError(
            f"--{service.flag}: size key is bad: {service.size_key} is {shorten(text)!r}, expected "
            "the number of members"
        )
    found = await service.registrations()
    if found.get(id) != entry and (id in found or len(found) < size):
        _members(service, list({**found, id: entry}.values()))  # a duplicate must not take a place
        await service.register(id, entry)
        found = await service.registrations()
    first = dict(list(found.items())[:size])
    if id not in first and len(first) == size:
        raise ConfigError(
            f"--{service.flag}: cluster is full: its members are {','.join(first.values())}; use "
            "`kvctl member add` to add one, or a new token for a new cluster"
        )
    return size, list(first.values())


def _members(service: Service, entries: Sequence[str]) -> Members:
    members = parse_members(",".join(entries), service.flag)
    if len(members) != len(entries):
        raise ConfigError(
            f"--{service.flag}: found duplicate name in {','.join(entries)}: give each member its "
            "own --name"
        )
    return members
