"""What a member reports about its peers: other groups, refusals, replacements and identities."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import Any

from consensus.engine import Engine
from consensus.engines.native import NativeEngine
from consensus.engines.native.member import RunningMember
from consensus.engines.native.membership.replacement import recent_replacements
from consensus.errors import Stopped
from consensus.problems import Code, Problem, advised
from consensus.transport.handshake import LISTED_TWICE
from consensus.types import EngineStatus, NodeId, NodeStatus


def problems(engine: Engine) -> Iterator[Problem]:
    """Yield the problems about other groups, replaced members and deleted files."""
    if (running := running_member(engine)) is None:
        return
    if running.deleted_files.problem is not None:
        yield running.deleted_files.problem
    members = running.peers.members
    refusals = running.transport.refusals()
    foreign = {name for name, refusal in refusals.items() if refusal.is_other_group}
    twins = [it.address for it in members if it.id in running.transport.own_aliases]
    for member in members:
        if member.id in foreign and twins and engine.status().log_index <= 1:
            # The usual remedy could be read as emptying the directories of the working members.
            text = f"{twins[0]} leads to this member itself, so {member.id} has other founders"
            remedy = LISTED_TWICE.format(members="members=")
            yield advised(Code.OTHER_GROUP, text, [member.id], remedy=remedy)
        elif member.id in foreign:
            text = f"another group answers at {member.address}, the address of {member.id}"
            yield Problem(Code.OTHER_GROUP, text, [member.id])
    # Only a warning, because a stranger must not make a working group unhealthy.
    refused = running.transport.refused_peers.recent()
    strangers = {name for name, refusal in refused.items() if refusal.is_other_group}
    if names := sorted(strangers - foreign):
        text = f"members of another group try to connect: {', '.join(names)}"
        remedy = "Stop them, or correct the addresses in their settings"
        yield advised(Code.OTHER_GROUP, text, names, remedy=remedy).as_warning()
    for name, former in recent_replacements(members).items():
        text = f"{name} has started with an empty directory, and has replaced {former}"
        yield Problem(Code.MEMBER_REPLACED, text, [name, former])


def removal(status: NodeStatus) -> list[Problem]:
    """Return the problem of a removed member, for which the usual remedy, a restart, is wrong."""
    cause = "this member was removed from its group for good"
    remedy = "Stop its service. To use the host again, join with a new name and an empty directory"
    return [advised(Code.MEMBER_HALTED, cause, remedy=remedy)] if status.removed else []


def refusal_of(engine: Engine, peer: NodeId) -> str:
    """Return why this member and a running peer have no connection; "" if that is not so."""
    if (running := running_member(engine)) is None:
        return ""
    transport = running.transport
    refusal = transport.refused_peers.recent().get(peer) or transport.refusals().get(peer)
    return refusal.reason if refusal else ""


def halt_notice_of(engine: Engine, peer: NodeId) -> str:
    """Return why a peer has said that it halts; "" if it has not, or has connected since."""
    running = running_member(engine)
    return running.transport.halts.get(peer, "") if running else ""


def awaits_first_connection(engine: Engine, peer: NodeId) -> bool:
    """Return whether this member dials a peer, and has not reached it since its startup."""
    running = running_member(engine)
    traffic = running.transport.traffic.get(peer) if running else None
    return traffic is not None and not (traffic.connected or traffic.disconnects)


def can_answer(engine: Engine, peer: NodeId) -> bool:
    """Return False if a peer is known to have no connection to this member."""
    running = running_member(engine)
    return running is None or running.transport.hears(peer)


def keeps_hanging(engine: Engine, peer: NodeId) -> bool:
    """Return whether this member leads, and a peer's connections to it repeatedly hang."""
    running = running_member(engine)
    hangs = running is not None and running.transport.keeps_hanging(peer)
    return hangs and engine.status().leader == engine.node_id


def lasting_failure(engine: Engine, peer: NodeId, lasting_s: float) -> str:
    """Return why this member has been unable to connect to a peer for that long; otherwise ""."""
    running = running_member(engine)
    return running.transport.failure(peer, lasting_s) if running else ""


def identity_fields(engine: Engine, status: EngineStatus) -> dict[str, Any]:
    """Return the fields of an answer by which a client tells groups apart; see ``client.groups``.

    A member that joins or has no leader tells nothing, because its list may be out of date.
    """
    names = [member.id for member in status.members]
    if status.leader is None or status.node_id not in names:
        return {}
    running = running_member(engine)
    ids = {name: running.peers.directory_id(name) if running else "" for name in names}
    return {"name": status.node_id, "directory_ids": ids}


def running_member(engine: Engine) -> RunningMember | None:
    with contextlib.suppress(Stopped):  # it has not started
        if isinstance(engine, NativeEngine) and not engine.member.is_closed:
            return engine.member
    return None
