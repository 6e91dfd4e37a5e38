"""Resolves host names without blocking the event loop.

A lookup cannot be cancelled, and takes many seconds if a name server does not answer. Each lookup
therefore has its own thread: in a shared pool, one such name would delay all others, and Python
closes pools when the main thread ends.

Every request asks the system again, because a member may have moved. While the name servers are
slow or unreachable, the name's last addresses are used.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import time
from collections.abc import Callable
from typing import Final

import attrs

from consensus.runtime.concurrency.threads import unpatched
from consensus.runtime.net.addresses import is_ip_address
from consensus.runtime.net.sockets import needs_zone
from consensus.runtime.system.forksafety import call_in_children

LOOKUP_TIMEOUT_S: Final = 20.0
"""Time for a name without known addresses; the system waits 5 s for each silent name server."""

REFRESH_TIMEOUT_S: Final = 0.2
"""Time after which known addresses are used. The lookup continues, for the next request."""

REPEAT_S: Final = 2.0
"""Time after which another lookup starts beside an unanswered one."""

THREADS_PER_NAME_MAX: Final = 8
NAMES_MAX: Final = 1024
AVOIDED_MAX: Final = 64

LookUp = Callable[[str], list[str]]


class AddressOrder:
    """The order in which a client dials the addresses of a name."""

    def __init__(self) -> None:
        self._avoided: list[str] = []

    def avoid(self, address: str) -> None:
        """Put an address behind all others."""
        others = [other for other in self._avoided[-AVOIDED_MAX:] if other != address]
        self._avoided = [*others, address]

    def sort(self, addresses: list[str]) -> list[str]:
        """Return the addresses, with the most recently avoided one last."""
        places = {address: place for place, address in enumerate(self._avoided)}
        return sorted(addresses, key=lambda address: places.get(address, -1))


@attrs.define(eq=False)
class _Name:
    """The lookups of one name. Threads use only atomic operations on it, and no lock."""

    host: str
    answer: list[str] | Exception = attrs.Factory(list)
    started_s: float = -math.inf
    answered_s: float = -math.inf
    """When the lookup started that gave ``answer``."""
    running: list[float] = attrs.Factory(list)
    waiters: set[asyncio.Future[None]] = attrs.Factory(set)

    @property
    def addresses(self) -> list[str]:
        answer = self.answer
        return list(answer) if isinstance(answer, list) else []

    def refresh(self, function: LookUp) -> None:
        """Start a lookup, unless a recent one is running."""
        now_s = time.monotonic()
        is_recent = self.started_s in self.running and now_s - self.started_s < REPEAT_S
        if is_recent or len(self.running) >= THREADS_PER_NAME_MAX:
            return
        self.started_s = now_s
        self.running.append(now_s)
        try:
            unpatched("_thread", "start_new_thread")(self._run, (function, now_s))
        except RuntimeError:  # the process is at its limit of threads, or is ending
            self._run(function, now_s)

    def _run(self, function: LookUp, started_s: float) -> None:
        answer: list[str] | Exception
        try:
            answer = function(self.host)
        except Exception as error:
            answer = error
        is_temporary = isinstance(answer, OSError) and answer.errno != socket.EAI_NONAME
        if started_s >= self.answered_s and not (is_temporary and self.addresses):
            self.answer, self.answered_s = answer, started_s
        self.running.remove(started_s)
        for waiter in self.waiters.copy():
            with contextlib.suppress(RuntimeError):  # its loop is closed
                waiter.get_loop().call_soon_threadsafe(waiter.cancel)


_names: Final[dict[tuple[str, LookUp], _Name]] = {}
call_in_children(_names.clear)


def look_up(host: str) -> list[str]:
    """Ask the system for the addresses of a name. Blocks the thread.

    A host's own name often has a link-local IPv6 address too. That address is left out, because no
    socket can use it without its zone.
    """
    found = unpatched("socket", "getaddrinfo")(host, None, type=socket.SOCK_STREAM)
    addresses = list(dict.fromkeys(str(address[0]) for *_, address in found))
    return [address for address in addresses if not needs_zone(address)] or addresses


async def resolve(host: str, function: LookUp = look_up) -> list[str]:
    """Return the IP addresses of a host name or address.

    Args:
        function: makes the blocking lookup.

    Raises:
        OSError: the name is unknown, or no name server answered.
        UnicodeError: the name is invalid.
    """
    if function is look_up and is_ip_address(host):
        return [host]
    name = _name(host, function)
    timeout_s = REFRESH_TIMEOUT_S if name.addresses else LOOKUP_TIMEOUT_S
    deadline_s = time.monotonic() + timeout_s
    answered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    name.waiters.add(answered)
    try:
        while not answered.done() and (left_s := deadline_s - time.monotonic()) > 0:
            name.refresh(function)
            await asyncio.wait([answered], timeout=min(left_s, REPEAT_S))
    finally:
        name.waiters.discard(answered)
    if addresses := name.addresses:
        return addresses
    if not answered.done():
        raise TimeoutError(f"the host name {host!r} was not resolved in {timeout_s:g} s")
    if isinstance(error := name.answer, Exception):
        raise error
    raise OSError(f"the host name {host!r} has no address")


def known_addresses(host: str) -> list[str]:
    """Return the last addresses of a host without waiting, and look it up again."""
    if is_ip_address(host):
        return [host]
    name = _name(host, look_up)
    if time.monotonic() - name.started_s > REFRESH_TIMEOUT_S:
        name.refresh(look_up)
    return name.addresses


def is_unresolved(host: str) -> bool:
    """Return whether a name was looked up, and no address is known for it."""
    name = _names.get((host, look_up))
    return name is not None and not name.addresses


def _name(host: str, function: LookUp) -> _Name:
    if len(_names) >= NAMES_MAX:
        _names.clear()
    return _names.setdefault((host, function), _Name(host))
