"""A discovery service with etcd's v3 API (``--discovery-endpoints``)."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

from consensus.errors import ConfigError
from kvstore.client import AsyncClient, Tls
from kvstore.errors import Code, EtcdError
from kvstore.server.discovery.settings import V3Discovery

PREFIX: Final = "/_etcd/registry"
PERMANENT: Final = frozenset({Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED, Code.UNAUTHENTICATED})


class V3Service:
    """Implements ``kvstore.server.discovery.protocol.Service``."""

    flag = "discovery-endpoints"

    def __init__(self, discovery: V3Discovery) -> None:
        root = f"{PREFIX}/{discovery.token.strip('/')}"
        self.size_key = f"{root}/_config/size"
        self._members = f"{root}/members/"
        try:
            self._client = AsyncClient(
                discovery.endpoints,
                timeout_s=discovery.request_timeout_s,
                dial_timeout_s=discovery.dial_timeout_s,
                tls=_tls(discovery),
                user=discovery.user or None,
                password=discovery.password,
            )
        except (OSError, ValueError) as error:
            raise ConfigError(f"--{self.flag}: {error}") from None

    async def size(self) -> str | None:
        found = await self._call(self._client.get(self.size_key))
        return None if found is None else found.value.decode(errors="replace")

    async def registrations(self) -> dict[str, str]:
        found = await self._call(self._client.get_prefix(self._members))
        return {
            _text(each.key).removeprefix(self._members): _text(each.value)
            for each in sorted(found, key=lambda each: each.create_revision)
        }

    async def register(self, id: str, entry: str) -> None:
        await self._call(self._client.put(self._members + id, entry))

    async def close(self) -> None:
        await self._client.close()

    async def _call[Result](self, call: Awaitable[Result]) -> Result:
        try:
            return await call
        except EtcdError as error:
            if error.status.code in PERMANENT:
                raise ConfigError(
                    f"--{self.flag}: {error}; check --discovery-user and --discovery-password"
                ) from None
            raise ConnectionError(str(error)) from None


def _text(data: bytes) -> str:
    return data.decode(errors="replace").strip()


def _tls(discovery: V3Discovery) -> Tls | None:
    tls = Tls(
        discovery.cacert or None,
        discovery.cert or None,
        discovery.key or None,
        discovery.server_name or None,
        skip_verify=discovery.skip_verify,
    )
    if tls == Tls() and discovery.insecure_transport:
        return None
    if not discovery.insecure_transport:
        for endpoint in discovery.endpoints:
            if endpoint.startswith("http://"):
                raise ValueError(f"--discovery-insecure-transport=false forbids {endpoint}")
    tls.credentials()  # reports a missing file now
    return tls
