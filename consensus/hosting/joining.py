"""A new member adds itself to a running group as a learner, and asks for its promotion."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from typing import Final

from consensus import errors
from consensus.engine import ELECTION_TIMEOUT_S
from consensus.engines.native import NativeEngine
from consensus.engines.native.startup.bootstrap import store_directory_ids
from consensus.group.failures import messages
from consensus.group.failures.votes import QUESTION
from consensus.group.node import Node
from consensus.hosting.engines import peer_tls
from consensus.problems import Code, Problem
from consensus.runtime.addresses import split_address
from consensus.runtime.sockets import UNSPECIFIED
from consensus.runtime.timeouts import CHANGE_TIMEOUT_S, READ_TIMEOUT_S
from consensus.settings import MemberSettings
from consensus.storage.directory import stored_identity
from consensus.transport.handshake import Description, OtherCluster, describe_group
from consensus.types import AddMember, PromoteMember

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


async def find_group(settings: MemberSettings, cluster: str) -> tuple[str, dict[str, str]]:
    """Return the name and the members of the group at the address ``settings.join``.

    It stores the ids of their data directories. A founder that has lost its directory may lead a
    second group at its old address, and would otherwise add this member to that group.

    A refusal leaves an empty directory empty, so that a member of another name can use it.

    Raises:
        ConfigError: no member answers in time, or this member's name or address cannot be used.
    """
    if settings.join == settings.address:
        raise errors.ConfigError(f"join: {settings.join} is this member; name one that runs")
    if split_address(settings.address)[0] in UNSPECIFIED:
        raise errors.ConfigError(
            f"other members cannot connect to {settings.address}: give this member's own address "
            "in members= (--initial-cluster NAME=URL)"
        )
    loop = asyncio.get_running_loop()
    ends_s = loop.time() + _scaled_timeout_s(settings, FIND_TIMEOUT_S)
    while True:
        reason = f"{settings.join} has not joined it either"
        try:
            members, directory_ids = await _ask_to_join(settings, str(settings.join), cluster)
            if members:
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
    for member in members:
        if (member.id == settings.name) != (member.address == settings.address):
            raise errors.ConfigError(
                f"cannot join the group: it has a member {member.id!r} at {member.address}. Use a "
                "new name and address; an address is free again when its member is removed"
            )
    _refuse_lost_data(settings, directory_ids)
    store_directory_ids(settings.directory, cluster, settings.name, directory_ids)
    return cluster, {member.id: member.address for member in members}


async def check_added(settings: MemberSettings, cluster: str) -> None:
    """Ask the other members before the first start of a member that they should have added.

    If none of them answers, the member starts and waits for them.

    Raises:
        ConfigError: they would refuse this member for good.
    """
    others = set(settings.members.values()) - {settings.address}
    questions = [asyncio.create_task(_ask_to_join(settings, at, cluster)) for at in others]
    stranger = None
    try:
        for answer in asyncio.as_completed(questions):
            try:
                members, directory_ids = await answer
            except OSError as error:
                stranger = error if isinstance(error, OtherCluster) else stranger
            else:
                if members:
                    _refuse_lost_data(settings, directory_ids)
                    return
    finally:
        for question in questions:
            question.cancel()
        await asyncio.gather(*questions, return_exceptions=True)
    if stranger is not None:
        raise errors.ConfigError(
            f"cannot join the group: {stranger}. Check the addresses, or set "
            f"cluster={stranger.cluster!r} (--initial-cluster-token)"
        )


async def _ask_to_join(settings: MemberSettings, address: str, cluster: str) -> Description:
    try:
        return await ask(settings, address, cluster, settings.name)
    except errors.MemberWasRemoved as error:
        raise errors.ConfigError(
            f"cannot join the group: {error}. Use a new name and an empty directory"
        ) from None


def _refuse_lost_data(settings: MemberSettings, directory_ids: Mapping[str, str]) -> None:
    if settings.name in directory_ids and stored_identity(settings.directory) is None:
        raise errors.ConfigError(
            f"cannot join the group: its member {settings.name!r} had data, and "
            f"{settings.directory} has none. Start it with its original data. If they are lost, "
            "remove it from the group, and join with a new name"
        )


async def follow_members(
    settings: MemberSettings, engine: NativeEngine, cluster: str, known: Mapping[str, str]
) -> None:
    """Connect to the members that the ``known`` ones name, while there is no leader.

    Only the leader accepts a new member or a new address. It may have joined after this member has
    learned its list of members. The address in ``join`` is asked too, because all the known members
    may have been removed. This runs until it is cancelled.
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
            engine.set_contacts({name: at for name, at in found.items() if name not in known})
    except errors.Stopped:
        pass
    finally:
        with contextlib.suppress(errors.ConsensusError):  # the engine has stopped
            engine.set_contacts({})


async def join(
    node: Node, engine: NativeEngine, address: str, report: Callable[[Problem], None]
) -> None:
    """Return when this member votes. ``report`` receives the reasons for which it has to wait."""
    name = engine.node_id
    while True:
        status = engine.status()
        try:
            # A new leader may have discarded the entry that added this member.
            if status.leader is None or all(member.id != name for member in status.members):
                try:
                    step = AddMember(name, address, learner=True)
                    await engine.request_change([step], engine.scaled_timeout_s(ASK_TIMEOUT_S))
                except errors.MemberExists:  # its log has not arrived yet
                    reason = await _why_without_state(engine)
                    report(Problem(Code.NOT_JOINED, f"{NOT_JOINED}: {reason}"))
            else:
                await node.read_index(engine.scaled_timeout_s(READ_TIMEOUT_S))
                await node.change_membership(
                    [PromoteMember(name)], engine.scaled_timeout_s(CHANGE_TIMEOUT_S)
                )
                return
        except errors.NotLearner:
            return
        except (errors.Halted, errors.Stopped):
            raise
        except errors.ConsensusError as error:
            report(Problem(Code.NOT_JOINED, f"{NOT_JOINED}: {error}"))
        await asyncio.sleep(RETRY_S)


async def _why_without_state(engine: NativeEngine) -> str:
    """Return why a member that the group has added has received nothing."""
    with contextlib.suppress(errors.ConsensusError, ValueError):  # as from an earlier release
        if index := int(await engine.ask_leader(QUESTION, engine.scaled_timeout_s(ASK_TIMEOUT_S))):
            return messages.leader_is_paused(index)
    return "it was added as a learner, and waits for the state of the leader"
