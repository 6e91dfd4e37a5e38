"""Determines the identity of a member at its start.

An initial member computes its IDs from the settings. A member that was added later got its ID then:
at its first start, with ``--initial-cluster-state existing``, it requests the list of members from
those in ``--initial-cluster``, checks that both lists agree, as etcd does, and finds itself by its
peer URLs. At later starts its data directory has the IDs.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from consensus.errors import ConfigError
from consensus.runtime.logs import get_logger
from consensus.types import Member
from kvstore.cluster.identity import (
    Identity,
    InitialMember,
    compute_cluster_id,
    compute_identity,
    decode_context,
    to_member_id,
)
from kvstore.flags.definitions import FLAGS
from kvstore.flags.members import same_addresses
from kvstore.flags.urls import Url, parse_urls
from kvstore.server.bootstrap import describe_cluster, first_answer, stored_token
from kvstore.server.config import ServerConfig
from kvstore.server.datadir import read_identity
from kvstore.server.engines import engine_capabilities

log = get_logger(__name__)

JOIN_TIMEOUT_S: Final = 10.0
"""Time for all members to apply the addition of this one."""

RETRY_S: Final = 0.2


async def resolve_identity(config: ServerConfig, tls: ssl.SSLContext | None = None) -> Identity:
    """Return the identity of the member with these settings; ``tls`` is for peers."""
    computed = compute_identity(config.initial_cluster, config.name, config.id_token)
    stored = read_identity(config.data_dir)
    if stored is None:
        if config.joins and engine_capabilities(config).membership_change:
            return await _join(config, tls)
        return computed
    may_differ = stored.joined or config.joins or config.force_new_cluster
    if not may_differ and _outdates_settings(config, computed, stored):
        if config.discovery is None:
            log.warning(
                "--initial-cluster and --initial-advertise-peer-urls have no effect: the data "
                "directory belongs to a cluster that began with other values",
                data_dir=str(config.data_dir),
            )
        # The engine must take the members from its log, and never from the settings.
        may_differ, stored = True, attrs.evolve(stored, joined=True)
    if not may_differ or not _is_same_member(config, computed, stored):
        return computed
    members = computed.initial_members
    if stored.member_id not in members:
        own = attrs.evolve(members[computed.member_id], id=stored.member_id)
        members = {own.id: own}
    return attrs.evolve(stored, name=config.name, initial_members=members)


def _outdates_settings(config: ServerConfig, computed: Identity, stored: Identity) -> bool:
    """Whether the data directory overrides settings that have changed since the first start.

    It does not if the member began alone and is now to found a larger cluster: each of its members
    would continue alone, and accept writes.
    """
    began_alone = _began_alone(stored)
    # Kubernetes' manual restores a backup without the member's flags, so with the default name.
    is_unnamed = began_alone and stored.name == FLAGS["name"].default
    return (
        stored.cluster_id != computed.cluster_id
        and (stored.name == config.name or is_unnamed)
        and stored_token(config.data_dir) == config.cluster_token
        and not (began_alone and len(config.initial_cluster) > 1)
    )


def _began_alone(stored: Identity) -> bool:
    return stored.cluster_id == compute_cluster_id([stored.member_id])


def _is_same_member(config: ServerConfig, computed: Identity, stored: Identity) -> bool:
    """Whether a data directory belongs to the member with these settings, which may be renamed.

    The settings do not determine the ID of a member that joined. If they give its old name to
    another member, the data belong to that one. A single server may change both its name and its
    address, because neither the data nor the settings name another initial member.
    """
    if stored.name == config.name:
        return True
    if stored.joined:
        return stored.name not in config.initial_cluster
    is_single = len(config.initial_cluster) == 1 and config.discovery is None
    return stored.member_id == computed.member_id or (is_single and _began_alone(stored))


async def _join(config: ServerConfig, tls: ssl.SSLContext | None) -> Identity:
    """Request the identity from the running members, again until they know this one."""
    loop = asyncio.get_running_loop()
    deadline = loop.time() + JOIN_TIMEOUT_S
    if not config.other_peer_urls:
        raise ConfigError(
            "--initial-cluster-state existing: --initial-cluster must name the running members too"
        )
    problems: dict[Url, str] = {}

    async def ask(url: Url) -> Identity:
        while True:
            try:
                members = await describe_cluster(url, config.cluster_token, tls)
                return _match_members(config, members)
            except (OSError, ConfigError) as error:
                if problems.get(url) != (problem := f"{url.text}: {error}"):
                    problems[url] = problem
                    log.info("waiting for the cluster that this member joins", problem=problem)
                if loop.time() > deadline:
                    raise
            await asyncio.sleep(RETRY_S)

    try:
        return await first_answer(config.other_peer_urls, ask)
    except OSError, ConfigError:
        raise ConfigError(
            "--initial-cluster-state existing: cannot join the cluster that --initial-cluster "
            f"names: {'; '.join(problems.values())}"
        ) from None


def _match_members(config: ServerConfig, members: Sequence[Member]) -> Identity:
    """Compare ``--initial-cluster`` with the members of the cluster, and find this one in it."""
    names = config.initial_cluster
    if len(members) != len(names):
        raise ConfigError(
            f"member count is unequal: the cluster has {len(members)} members and "
            f"--initial-cluster names {len(names)}. Is this one added (kvctl member add)?"
        )
    initial_members: dict[int, InitialMember] = {}
    cluster_id = own_id = 0
    for member in members:
        if not member.context:
            raise ConfigError("the cluster is of a release whose members cannot be joined")
        cluster_id, urls = decode_context(member.context)
        name = _name_of(urls, names)
        if name is None:
            raise ConfigError(
                f"unmatched member while checking PeerURLs: {','.join(urls)} is a member, and "
                "--initial-cluster does not name it"
            )
        id = to_member_id(member.id)
        initial_members[id] = InitialMember(id, name, urls, member.address)
        if name == config.name:
            own_id = id
    if not own_id:
        raise ConfigError(f"no member has the peer URLs of {config.name}")
    return Identity(cluster_id, own_id, config.name, initial_members, joined=True)


def _name_of(texts: Sequence[str], members: Mapping[str, Sequence[Url]]) -> str | None:
    """Return the member with these URLs, or else with URLs that resolve to the same addresses."""
    wanted = parse_urls(",".join(texts), "peer-urls")
    for name, urls in members.items():
        if set(urls) == set(wanted):
            return name
    for name, urls in members.items():
        same_schemes = {url.scheme for url in urls} == {url.scheme for url in wanted}
        if same_schemes and same_addresses(urls, wanted):
            return name
    return None
