"""A member's first start: it asks its peers before it writes anything.

A founder makes sure that they have no other group. Any other member adds itself to the running
group as a learner, and asks for its promotion.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from itertools import starmap
from typing import Any, Final, TypeVar

from consensus import errors
from consensus.engine import ELECTION_TIMEOUT_S
from consensus.engines.native import NativeEngine
from consensus.engines.native.membership.replacement import (
    AddOrReplaceMember,
    Replacement,
    removal_remedy,
)
from consensus.engines.native.startup.bootstrap import store_joined_group
from consensus.group.failures import messages
from consensus.group.failures.votes import QUESTION
from consensus.group.node import Node
from consensus.hosting.start import wildcards
from consensus.hosting.start.engines import peer_tls
from consensus.problems import Code, Problem, advised
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.runtime.net.sockets import is_wildcard
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.settings import MemberSettings
from consensus.storage.directory import stored_identity
from consensus.storage.host_record import HostRecord
from consensus.transport.handshake import Description, OtherCluster, describe_group
from consensus.types import AddMember, Member, MemberChange, PromoteMember, UpdateMember

T = TypeVar("T")

FIND_TIMEOUT_S: Final = 30.0
ASK_TIMEOUT_S: Final = 3.0
RETRY_S: Final = 0.1
FOLLOW_INTERVAL_S: Final = 1.0
NOT_JOINED: Final = "this member has not joined the group yet"


def _scaled_timeout_s(settings: MemberSettings, default_s: float) -> float:
    """Return ``Engine.scaled_timeout_s`` for a member that has no engine yet."""
    election_s: float = settings.options.get("election_timeout_ms", 0) / 1000
    return default_s * max(1.0, election_s / ELECTION_TIMEOUT_S)


async def ask(
    settings: MemberSettings, address: str, cluster: str, sender: str = ""
) -> Description:
    """Return what the member at ``address`` knows of its group; raise ``OSError``."""
    address = (settings.options.get("dial") or {}).get(address, address)
    timeout_s = _scaled_timeout_s(settings, ASK_TIMEOUT_S)
    tls = peer_tls(settings)["tls_client"]
    return await describe_group(address, cluster, timeout_s, tls, sender)


def check_arguments(settings: MemberSettings) -> None:
    """Raise ``ConfigError`` if no group could add a new member with these addresses."""
    if settings.join == settings.address:
        raise errors.ConfigError(f"join: {settings.join} is this member; name one that runs")
    wildcards.check_own_address(settings)


async def find_group(settings: MemberSettings, cluster: str) -> tuple[str, dict[str, str]]:
    """Return the name and the members of the group at the address ``settings.join``.

    It stores the ids of their data directories. A founder that has lost its directory may lead a
    second group at its old address, and would otherwise add this member to that group.

    A refusal leaves an empty directory empty, so that a member of another name can use it.

    Raises:
        ConfigError: no member answers in time, or this member's name or address cannot be used.
    """
    check_arguments(settings)
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + _scaled_timeout_s(settings, FIND_TIMEOUT_S)
    while True:
        reason = f"{settings.join} has not joined it either"
        try:
            group = await _ask_to_join(settings, str(settings.join), cluster)
            if group.members:
                break
        except OtherCluster as error:
            if "cluster" in settings.options:
                raise errors.ConfigError(f"cannot join the group: {error}") from None
            cluster = error.cluster
        except OSError as error:
            reason = str(error)
        if loop.time() >= ends_s:
            raise errors.ConfigError(
                f"cannot join the group: {reason}. Give the peer address of a running member, and "
                "the group's secret or certificates"
            )
        await asyncio.sleep(RETRY_S)
    addresses = _peer_addresses(settings, group.members)
    _refuse_lost_data(settings, group.directory_ids)
    store_joined_group(
        settings.directory, cluster, settings.name, group.origin, group.directory_ids
    )
    return cluster, addresses


def _peer_addresses(settings: MemberSettings, members: tuple[Member, ...]) -> dict[str, str]:
    """Return the addresses of the members that stay; raise ``ConfigError`` for conflicts."""
    addresses = {}
    for member in members:
        has_name = member.id == settings.name
        has_address = member.address == settings.address
        if has_name == has_address:
            addresses[member.id] = member.address
        elif has_name or not settings.replaces_lost:
            remedy = "Use a new name and address"
            if has_address:
                remedy = (
                    "Use another address. If that member is lost, remove it first, or join with "
                    "replace_lost=True (--replace-lost)"
                )
            raise errors.ConfigError(
                f"cannot join the group: it has a member {member.id!r} at {member.address}. "
                + remedy
            )
    corrected = corrected_addresses(settings, addresses)
    wildcards.check_corrections(corrected, settings.address)
    if reason := wildcards.obstacle(addresses | corrected, settings.address):
        raise errors.ConfigError(f"cannot join the group: {reason}")
    return addresses


def corrected_addresses(settings: MemberSettings, found: Mapping[str, str]) -> dict[str, str]:
    """Return the address at which a lone member on 0.0.0.0 has answered; otherwise nothing."""
    if len(found) != 1:
        return {}
    return {name: str(settings.join) for name, address in found.items() if is_wildcard(address)}


async def check_founding(settings: MemberSettings, cluster: str) -> None:
    """Ask the other founders before a founder's first start. A silent one prevents nothing.

    Raises:
        ConfigError: one of them has a group without this member.
    """

    async def check(address: str) -> None:
        try:
            group = await _ask_to_join(settings, address, cluster)
        except OtherCluster as error:
            group = await _ask_to_join(settings, address, error.cluster)
        names = [member.id for member in group.members]
        if names and settings.name not in names:
            raise errors.ConfigError(
                f"cannot found a group: {address} already has one, of {', '.join(names)}. To add "
                f'{settings.name} to that group, start it with join="{address}" (--join) and '
                "without restore. To found another group, first stop that one"
            )

    with contextlib.suppress(TimeoutError):
        timeout = asyncio.timeout(_scaled_timeout_s(settings, ASK_TIMEOUT_S))
        async with _asking_peers(settings, check) as answers, timeout:
            for answer in answers:
                with contextlib.suppress(OSError):
                    await answer


async def check_added(settings: MemberSettings, cluster: str) -> str:
    """Ask the other members before the first start of a member that they should have added.

    Returns the origin of their group. If none of them answers, it is "", and the member starts and
    waits for them.

    Raises:
        ConfigError: they would refuse this member for good.
    """
    stranger = None
    async with _asking_peers(settings, lambda at: _ask_to_join(settings, at, cluster)) as answers:
        for answer in answers:
            try:
                group = await answer
            except OSError as error:
                stranger = error if isinstance(error, OtherCluster) else stranger
                continue
            if group.members:
                _refuse_lost_data(settings, group.directory_ids)
                return group.origin
    if stranger is not None:
        raise errors.ConfigError(
            f"cannot join the group: {stranger}. Check the addresses, or set "
            f"cluster={stranger.cluster!r} (--initial-cluster-token)"
        )
    return ""


@contextlib.asynccontextmanager
async def _asking_peers(
    settings: MemberSettings, question: Callable[[str], Coroutine[Any, Any, T]]
) -> AsyncIterator[Iterator[Awaitable[T]]]:
    """Call ``question`` with the address of each listed peer; yield the answers as they arrive."""
    addresses = set(settings.members.values()) - {settings.address}
    tasks = [asyncio.create_task(question(address)) for address in addresses]
    try:
        yield asyncio.as_completed(tasks)
    finally:
        await cancel_and_wait(*tasks)


async def _ask_to_join(settings: MemberSettings, address: str, cluster: str) -> Description:
    try:
        return await ask(settings, address, cluster, settings.name)
    except errors.MemberWasRemoved as error:
        raise errors.ConfigError(
            f"cannot join the group: {error}. Join with a new name and an empty directory"
        ) from None


def _refuse_lost_data(settings: MemberSettings, directory_ids: Mapping[str, str]) -> None:
    if settings.name in directory_ids and stored_identity(settings.directory) is None:
        raise errors.ConfigError(
            f"cannot join the group: its member {settings.name!r} had data, and "
            f"{settings.directory} has none. Start it with its original data. If they are lost, "
            "remove it from the group, and join with a new name"
        )


async def follow_members(
    settings: MemberSettings,
    engine: NativeEngine,
    cluster: str,
    known: Mapping[str, str],
    note: Callable[[tuple[Member, ...]], None],
) -> None:
    """Connect to the members that the ``known`` ones name, while there is no leader.

    Only the leader accepts a new member or a new address. It may have joined after this member has
    learned its list of members. The address in ``join`` is asked too, because all the known members
    may have been removed. ``note`` receives each answer. This runs until it is cancelled.
    """
    found = dict(known)
    contacts = [settings.join] if isinstance(settings.join, str) and settings.join else []
    try:
        while True:
            await asyncio.sleep(FOLLOW_INTERVAL_S)
            if engine.status().leader is not None:
                continue
            others = {*found.values(), *known.values(), *contacts} - {settings.address}
            answers = [ask(settings, address, cluster) for address in others]
            for answer in await asyncio.gather(*answers, return_exceptions=True):
                if not isinstance(answer, BaseException):
                    found |= {member.id: member.address for member in answer.members}
                    note(answer.members)
            peers = {name: at for name, at in found.items() if at != settings.address}
            engine.set_contacts({name: at for name, at in peers.items() if name not in known})
    except errors.Stopped:
        pass
    finally:
        with contextlib.suppress(errors.ConsensusError):  # the engine has stopped
            engine.set_contacts({})


async def join(
    node: Node,
    engine: NativeEngine,
    settings: MemberSettings,
    record: HostRecord,
    report: Callable[[Problem], None],
) -> None:
    """Return when this member has its role. ``report`` receives the reasons for which it waits."""
    name = engine.node_id
    updates = [*starmap(UpdateMember, corrected_addresses(settings, record.joining).items())]
    while True:
        holder = record.awaits_removal
        add = AddOrReplaceMember if settings.replaces_lost and not holder else AddMember
        steps: list[MemberChange] = [*updates, add(name, settings.address, learner=True)]
        status = engine.status()
        own = next((member for member in status.members if member.id == name), None)
        try:
            # A new leader may have discarded the entry that added this member.
            if status.leader is None or own is None:
                try:
                    await engine.request_change(steps, engine.scaled_timeout_s(ASK_TIMEOUT_S))
                except errors.MemberExists:  # its log has not arrived yet
                    reason = await _why_without_state(engine)
                    remedy = "If that lasts, read the leader's status and log"
                    report(advised(Code.NOT_JOINED, f"{NOT_JOINED}: {reason}", remedy=remedy))
            else:
                await node.read_index(engine.scaled_timeout_s(READ_TIMEOUT_S))
                if (replacement := Replacement.decode(own.context)) and replacement.was_learner:
                    return
                await node.change_membership(
                    [PromoteMember(name)], engine.scaled_timeout_s(CHANGE_TIMEOUT_S)
                )
                return
        except errors.NotLearner:
            return
        except (errors.Halted, errors.Stopped):
            raise
        except errors.ConsensusError as error:
            is_in_rollout = isinstance(error, errors.ReadFailed) and node.group.rollout.preparation
            report(_awaits_rollout() if is_in_rollout else _why_not_joined(error, holder))
        await asyncio.sleep(RETRY_S)


def _awaits_rollout() -> Problem:
    """Return the problem of a learner that cannot catch up, although no member need be down."""
    cause = f"{NOT_JOINED}: it catches up when the group takes its program"
    remedy = "Continue the rollout, or start this member with the group's program"
    return advised(Code.NOT_JOINED, cause, remedy=remedy)


def _why_not_joined(error: errors.ConsensusError, holder: str) -> Problem:
    if not holder or not isinstance(error, errors.AddressTaken):
        return Problem(Code.NOT_JOINED, f"{NOT_JOINED}: {error}")
    cause = f"its address belongs to {holder}, and it has started soon after another replacement"
    return advised(Code.NOT_JOINED, f"{NOT_JOINED}: {cause}", remedy=removal_remedy(holder))


async def _why_without_state(engine: NativeEngine) -> str:
    """Return why a member that the group has added has received nothing."""
    with contextlib.suppress(errors.ConsensusError, ValueError):  # as from an earlier release
        if index := int(await engine.ask_leader(QUESTION, engine.scaled_timeout_s(ASK_TIMEOUT_S))):
            return messages.leader_is_paused(index)
    return "it was added as a learner, and waits for the state of the leader"
