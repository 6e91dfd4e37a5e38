"""Resolves host names, with a cache."""

from __future__ import annotations

import math
import random
import socket
from time import monotonic as monotonicTime
from typing import Final

from consensus.runtime.net.resolver import look_up

_FAMILIES: Final = {"ipv4": socket.AF_INET, "ipv6": socket.AF_INET6}


class DnsCachingResolver:
    """Keeps addresses for ``cacheTime`` seconds, and failures for ``failCacheTime`` seconds."""

    def __init__(self, cacheTime: float, failCacheTime: float) -> None:
        self._cache: dict[str, tuple[float, list[tuple[int, str]]]] = {}
        self._family: int | None = socket.AF_INET
        self.setTimeouts(cacheTime, failCacheTime)

    def setTimeouts(self, cacheTime: float, failCacheTime: float) -> None:
        """Change the times, also for names that are in the cache."""
        self._cache_s, self._failure_s = cacheTime, failCacheTime

    def setPreferredAddrFamily(self, preferredAddrFamily: str | int | None) -> None:
        """Prefer "ipv4", "ipv6" or an address family of ``socket``; None for no preference."""
        family = preferredAddrFamily
        self._family = _FAMILIES[family] if isinstance(family, str) else family

    def resolve(self, hostname: str) -> str | None:
        """Return an address of a host, or None. The last addresses stay in use while DNS fails."""
        resolved_s, found = self._cache.get(hostname, (-math.inf, []))
        if monotonicTime() - resolved_s > (self._cache_s if found else self._failure_s):
            found = _look_up(hostname) or found
            self._cache[hostname] = monotonicTime(), found
        preferred = [entry for entry in found if entry[0] == self._family]
        return random.choice(preferred or found)[1] if found else None

    def cached(self, hostname: str) -> list[str]:
        """Return all addresses of a host that are in the cache."""
        return [ip for _, ip in self._cache.get(hostname, (0.0, []))[1]]

    def expire(self, hostname: str) -> None:
        """Look a host up again at its next use: it did not answer, and may have moved."""
        if hostname in self._cache:
            self._cache[hostname] = -math.inf, self._cache[hostname][1]


def _look_up(hostname: str) -> list[tuple[int, str]]:
    try:
        found = look_up(hostname)
    except OSError, UnicodeError:
        return []
    return [(socket.AF_INET6 if ":" in ip else socket.AF_INET, ip) for ip in found]


_RESOLVER: Final = DnsCachingResolver(cacheTime=600.0, failCacheTime=30.0)


def globalDnsResolver() -> DnsCachingResolver:
    """Return the resolver that all nodes of this process use."""
    return _RESOLVER
