"""Several members of kvstore in one process, for tests."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Any, Final

from consensus.errors import ConfigError
from kvstore.embed.base import START_TIMEOUT_S, Embedded
from kvstore.embed.member import EmbeddedMember
from kvstore.embed.settings import free_url, temporary_directory

POLL_S: Final = 0.01


class EmbeddedCluster(Embedded):
    """A kvstore cluster inside your process, on free loopback ports and with temporary data.

    Use it in a ``with`` or ``async with`` block.

    Args:
        size: the number of members.
        client_options: the arguments of all clients, such as ``tls``.
        **settings: additional arguments for each ``EmbeddedMember``.

    Attributes:
        members: the members. A member that you stop and restart keeps its ports and its data.
    """

    def __init__(
        self, size: int = 3, *, client_options: Mapping[str, Any] | None = None, **settings: Any
    ) -> None:
        if size < 1:
            raise ConfigError(f"size={size}: a cluster needs at least one member")
        super().__init__(client_options)
        self.members: list[EmbeddedMember] = []
        self._size = size
        self._settings = settings

    @property
    def endpoints(self) -> list[str]:
        """The client URLs of all members, including stopped members."""
        self._require_started()
        return [url for member in self.members for url in member.endpoints]

    def wait_ready(self) -> None:
        """Block until all members serve clients. It raises the same errors as ``start``."""
        self._require_started()
        for member in self.members:
            member.wait_ready()

    def leader(self, timeout_s: float = START_TIMEOUT_S) -> EmbeddedMember:
        """Wait until exactly one member is the leader, and return it.

        Raises ``TimeoutError`` if that does not happen within ``timeout_s``.
        """
        deadline_s = time.monotonic() + timeout_s
        while True:
            leaders = [member for member in self.members if member.is_leader]
            if len(leaders) == 1:
                return leaders[0]
            if time.monotonic() >= deadline_s:
                raise TimeoutError(f"no leader within {timeout_s:g} s: does a majority run?")
            time.sleep(POLL_S)

    def _launch(self, cleanup: ExitStack) -> None:
        settings = self._settings
        client_tls = bool(settings.get("cert_file") or settings.get("auto_tls"))
        peer_tls = bool(settings.get("peer_cert_file") or settings.get("peer_auto_tls"))
        directory = temporary_directory(cleanup)
        names = [f"node{number}" for number in range(1, self._size + 1)]
        peers = {name: free_url(cleanup, secure=peer_tls) for name in names}
        self.members = []
        for name, peer_url in peers.items():
            client_url = free_url(cleanup, secure=client_tls)
            own: dict[str, Any] = {
                "name": name,
                "data_dir": directory / name,
                "listen_client_urls": client_url,
                "advertise_client_urls": client_url,
                "listen_peer_urls": peer_url,
                "initial_advertise_peer_urls": peer_url,
                "initial_cluster": peers,
                "config_file": None,
            }
            if conflicts := sorted(own.keys() & settings.keys()):
                raise ConfigError(f"{conflicts[0]} differs between members: use EmbeddedMember")
            member = EmbeddedMember(client_options=self._client_options, **own, **settings)
            self.members.append(member)
            cleanup.callback(member.stop)
            member.start(wait=False)

    async def _close_async_clients(self) -> None:
        await super()._close_async_clients()
        for member in self.members:
            await member._close_async_clients()

    def _raise_failure(self) -> None:
        for member in self.members:
            member._raise_failure()
