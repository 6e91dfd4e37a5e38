"""Completes the settings that matter only at the first start: initial members and cluster token.

As with etcd, a member needs neither discovery nor the token for a restart, and no token to join.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import attrs

from consensus.runtime.logs import get_logger
from consensus.runtime.net.connections import ATTEMPT_DELAY_S, first_success
from consensus.runtime.system.file_errors import directory_errors, read_file
from consensus.runtime.system.files import matching_files
from consensus.transport.handshake import OtherCluster, ask_members
from consensus.types import Member
from kvstore.cluster.identity import member_id
from kvstore.flags.members import Members
from kvstore.flags.urls import Url
from kvstore.server.config import ServerConfig
from kvstore.server.discovery.protocol import Service, join
from kvstore.server.discovery.settings import Discovery, SrvDiscovery, V2Discovery
from kvstore.server.engines import engine_capabilities

log = get_logger(__name__)

REQUEST_TIMEOUT_S: Final = 2.0
WAITING_NOTICE_S: Final = 3.0


async def complete_config(
    config: ServerConfig, tls: ssl.SSLContext | None, on_waiting: Callable[[], None]
) -> ServerConfig:
    """Return the configuration with the discovered members and the token of the cluster.

    ``tls`` is for peers; ``on_waiting`` is called if discovery takes some seconds.
    """
    if not engine_capabilities(config).membership_change:
        return config
    token = stored_token(config.data_dir)
    if token is not None:
        is_ignored = config.joins or config.force_new_cluster or not config.cluster_token_given
        return attrs.evolve(config, cluster_token=token) if is_ignored else config
    if config.discovery is not None:
        notice = asyncio.get_running_loop().call_later(WAITING_NOTICE_S, on_waiting)
        try:
            members = await _discover(config, config.discovery)
        finally:
            notice.cancel()
        found = [url.text for urls in members.values() for url in urls]
        log.info("discovered the members", peer_urls=found)
        config = attrs.evolve(config, initial_cluster=members)
    if config.joins:
        config = attrs.evolve(config, cluster_token=await _running_token(config, tls))
    return config


def stored_token(data_dir: Path) -> str | None:
    """Return the cluster token of a log that has the members; None before it is created."""
    engine = data_dir / "member" / "engine"
    try:
        found = json.loads(read_file(engine / "identity.json") or b"")
        if ":" in found["engine"]:  # See ``record_plugin_log``.
            return str(found["cluster"])
        with directory_errors(data_dir):
            has_log = bool(matching_files(engine / "wal", "*"))
        return str(found["cluster"]) if has_log and found["engine"] == "native" else None
    except ValueError, KeyError, TypeError:
        return None


async def describe_cluster(url: Url, token: str, tls: ssl.SSLContext | None) -> tuple[Member, ...]:
    """Ask a running member for all members; see ``ask_members``."""
    if url.secure and tls is None:
        raise OSError("it requires TLS, and this member has no --peer-cert-file")
    return await ask_members(
        url.peer_address, token, REQUEST_TIMEOUT_S, tls if url.secure else None
    )


async def first_answer[T](urls: Sequence[Url], ask: Callable[[Url], Coroutine[Any, Any, T]]) -> T:
    """Return the first result of ``ask``. A dead host or a hanging lookup delays no other URL."""
    return await first_success([partial(ask, url) for url in urls], ATTEMPT_DELAY_S, lambda _: None)


async def _running_token(config: ServerConfig, tls: ssl.SSLContext | None) -> str:
    """Return the token of the first member that answers. Joining checks that it knows this one."""

    async def ask(url: Url) -> str:
        try:
            await describe_cluster(url, config.cluster_token, tls)
        except OtherCluster as other:
            return other.cluster
        return config.cluster_token

    if config.other_peer_urls:
        with suppress(OSError):
            return await first_answer(config.other_peer_urls, ask)
    return config.cluster_token


async def _discover(config: ServerConfig, discovery: Discovery) -> Members:
    # Each kind imports a large library.
    urls = config.initial_cluster[config.name]
    service: Service
    if isinstance(discovery, SrvDiscovery):
        from kvstore.server.discovery.srv import find_members

        return await find_members(discovery, config.name, urls)
    if isinstance(discovery, V2Discovery):
        from kvstore.server.discovery.v2 import V2Service

        service = V2Service(discovery)
    else:
        from kvstore.server.discovery.v3 import V3Service

        service = V3Service(discovery)
    id = member_id((url.text for url in urls), discovery.token)
    try:
        return await join(service, f"{id:x}", ",".join(f"{config.name}={url.text}" for url in urls))
    finally:
        await service.close()
