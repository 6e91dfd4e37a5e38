"""All proxies of one server, and the API's operations on them, without HTTP.

``partition`` checks all proxies first, and then closes, stalls and opens them without waiting, so
that the whole set changes at one instant.
"""

from __future__ import annotations

import enum
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final

from chaos.toxid.frames import Frames
from chaos.toxid.proxy import STREAMS, Proxy, socket_address
from chaos.toxid.toxics import TOXICS, Toxic, ToxicBehaviour, build

TYPES: Final = {one.type: one for one in TOXICS} | {Frames.type: Frames}


class ApiError(Exception):
    """A refused request: an HTTP status and a message."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


class LinkState(enum.Enum):
    """The state of a proxy in ``partition``.

    CLOSED drops connections and refuses new ones. STALLED holds back all bytes, in both directions
    or in one.
    """

    OPEN = "open"
    CLOSED = "closed"
    STALLED = "stalled"
    STALLED_UPSTREAM = "stalled-upstream"
    STALLED_DOWNSTREAM = "stalled-downstream"


_STALLED_STREAMS: Final[Mapping[LinkState, tuple[str, ...]]] = {
    LinkState.STALLED: STREAMS,
    LinkState.STALLED_UPSTREAM: ("upstream",),
    LinkState.STALLED_DOWNSTREAM: ("downstream",),
}


class Registry:
    """The proxies of one server. The seed determines all random choices of toxics.

    A refused operation raises ``ApiError``, and changes nothing.
    """

    def __init__(self, seed: int) -> None:
        self.proxies: dict[str, Proxy] = {}
        self._seed = seed

    def proxy(self, name: str) -> Proxy:
        if name not in self.proxies:
            raise ApiError(404, "proxy not found")
        return self.proxies[name]

    async def create(self, name: str, listen: str, upstream: str, enabled: bool) -> Proxy:
        if name in self.proxies:
            raise ApiError(409, "proxy already exists")
        proxy = Proxy(name, listen or "127.0.0.1:0", upstream, self._seed)
        if enabled:
            await self._open(proxy)
        self.proxies[name] = proxy
        return proxy

    async def populate(self, wanted: Sequence[tuple[str, str, str, bool]]) -> list[Proxy]:
        """Create each (name, listen, upstream, enabled); replace existing ones that differ."""
        proxies = []
        for name, listen, upstream, enabled in wanted:
            proxy = self.proxies.get(name)
            if proxy is None or (proxy.listen, proxy.upstream) != (listen, upstream):
                if proxy is not None:
                    self.delete(proxy)
                proxy = await self.create(name, listen, upstream, enabled)
            proxies.append(proxy)
        return proxies

    async def update(self, proxy: Proxy, listen: str, upstream: str, enabled: bool) -> None:
        """Change a proxy's addresses, which closes its connections, or enable or disable it."""
        if (proxy.listen, proxy.upstream) != (listen, upstream):
            proxy.cut()
            proxy.listen, proxy.upstream = listen, upstream
        if enabled and not proxy.enabled:
            await self._open(proxy)
        elif proxy.enabled and not enabled:
            proxy.cut()

    def delete(self, proxy: Proxy) -> None:
        proxy.cut()
        del self.proxies[proxy.name]

    async def reset(self) -> None:
        for proxy in self.proxies.values():
            proxy.stall(())
            if not proxy.enabled:
                await self._open(proxy)
            for name in list(proxy.toxics):
                proxy.remove_toxic(name)

    async def partition(self, wanted: Mapping[str, LinkState]) -> int:
        """Change the state of these proxies at one instant; return it (monotonic nanoseconds)."""
        states = [(self.proxy(name), state) for name, state in wanted.items()]
        bound: list[Proxy] = []
        for proxy, state in states:
            if proxy.enabled or state is LinkState.CLOSED:
                continue
            try:
                _bind(proxy)
            except ApiError:
                for other in bound:
                    other.cut()
                raise
            bound.append(proxy)
        for proxy, state in states:
            if state is LinkState.CLOSED:
                proxy.cut()
            proxy.stall(_STALLED_STREAMS.get(state, ()))
        instant_ns = time.monotonic_ns()
        for proxy in bound:
            await proxy.serve()
        return instant_ns

    def add_toxic(self, proxy: Proxy, toxic: Toxic) -> Toxic:
        if toxic.name in proxy.toxics:
            raise ApiError(409, "toxic already exists")
        proxy.add_toxic(toxic)
        return toxic

    def toxic(self, proxy: Proxy, name: str) -> Toxic:
        if name not in proxy.toxics:
            raise ApiError(404, "toxic not found")
        return proxy.toxics[name]

    def update_toxic(
        self, proxy: Proxy, name: str, toxicity: float | None, attributes: Mapping[str, Any]
    ) -> Toxic:
        """Change a toxic's toxicity, unless it is None, and the given attributes."""
        toxic = self.toxic(proxy, name)
        toxic.behaviour = _build(type(toxic.behaviour), attributes, toxic.behaviour)
        if toxicity is not None:
            toxic.toxicity = toxicity
        proxy.update_toxic(toxic)
        return toxic

    def remove_toxic(self, proxy: Proxy, name: str) -> None:
        self.toxic(proxy, name)
        proxy.remove_toxic(name)

    def close(self) -> None:
        for proxy in list(self.proxies.values()):
            self.delete(proxy)

    async def _open(self, proxy: Proxy) -> None:
        _bind(proxy)
        await proxy.serve()


def _bind(proxy: Proxy) -> None:
    try:
        socket_address(proxy.upstream)
        proxy.bind()
    except (OSError, ValueError) as error:
        raise ApiError(
            500, f"cannot listen on {proxy.listen} for proxy {proxy.name}: {error}"
        ) from error


def new_toxic(
    kind: str, name: str, stream: str, toxicity: float, attributes: Mapping[str, Any]
) -> Toxic:
    if stream.lower() not in STREAMS:
        raise ApiError(400, "stream was invalid, can be either upstream or downstream")
    if kind not in TYPES:
        types = ", ".join(sorted(TYPES))
        raise ApiError(400, f"invalid toxic type {kind!r}; there are {types}")
    return Toxic(name or f"{kind}_{stream}", stream, toxicity, _build(TYPES[kind], attributes))


def _build(
    kind: type[ToxicBehaviour], attributes: Mapping[str, Any], base: ToxicBehaviour | None = None
) -> ToxicBehaviour:
    try:
        return build(kind, attributes, base)
    except ValueError as error:
        raise ApiError(400, f"bad request body: {error}") from error
