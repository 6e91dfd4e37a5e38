"""Handles members that the operator has restarted with new addresses.

The members' addresses are stored in the log, which normally overrides the settings. But after a
move, the group may be unable to commit anything until its members use the new addresses. So an
address that has changed in the settings since the last startup wins: this member connects to it
immediately, and the member that has moved proposes it as a membership change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Final

from consensus import errors
from consensus.engines.native import NativeEngine
from consensus.engines.native.startup.bootstrap import stored_configuration
from consensus.hosting.start.diagnosis import Diagnosis
from consensus.hosting.start.survey import runs_at
from consensus.member.node import Node
from consensus.problems import Code, Problem, advised
from consensus.runtime.net.addresses import split_address
from consensus.runtime.net.sockets import UNSPECIFIED
from consensus.settings import MemberSettings
from consensus.storage.directory import stored_identity
from consensus.storage.host_record import HostRecord
from consensus.types import UpdateMember

RETRY_S: Final = 0.2
REQUEST_TIMEOUT_S: Final = 3.0


def logged_addresses(node: Node) -> dict[str, str]:
    """Return the address of each member in this member's log."""
    return {member.id: member.address for member in node.engine.status().members}


def find_moved(
    settings: MemberSettings, record: HostRecord, logged: Mapping[str, str], *, forced: bool
) -> dict[str, str]:
    """Return the members that the operator has moved, with their new addresses.

    A member has moved if its address in the settings differs from the one at the last startup, or
    if an earlier move is still unfinished. With ``forced``, the settings are compared with the log
    instead. A wildcard address, such as 0.0.0.0, is never a move.
    """
    before = record.addresses
    # Without a record, only the address on which this member listens is evidence of a move.
    listens_elsewhere = settings.listen == settings.address != logged.get(settings.name)
    if forced or (not before and listens_elsewhere and not settings.join):
        before = dict(logged)
    return {
        name: address
        for name, address in settings.members.items()
        if name in logged
        and (
            name in record.moved or before.get(name, logged[name] if before else address) != address
        )
        and split_address(address)[0] not in UNSPECIFIED
    }


async def check_not_cloned(settings: MemberSettings, record: HostRecord, cluster: str) -> None:
    """Raise ``ConfigError`` if this member has a new address, and still runs at its old address.

    During a join, the old address may be known only to the group, and so to ``record.joining``.
    Call it before the port is open, because both addresses may lead to that port.
    """
    name, identity = settings.name, stored_identity(settings.directory)
    recorded = {record.addresses.get(name), record.joining.get(name, settings.address)}
    if identity is None or (recorded == {settings.address} and name not in record.moved):
        return
    configuration = stored_configuration(settings.directory, cluster, name)
    if not {*configuration.members, *record.joining} - {name}:
        return
    for address in {*recorded, configuration.peer(name).address} - {settings.address}:
        if address and await runs_at(settings, address, cluster, identity.directory_id):
            raise errors.ConfigError(
                f"the member {name} already runs at {address}, and {settings.directory} is a copy "
                "of its directory. To add this host, let it join with an empty directory. To move "
                "the member, stop it, and then copy its directory again"
            )


async def log_moves(
    node: Node,
    engine: NativeEngine,
    moved: dict[str, str],
    save: Callable[[], None],
    report: Callable[[Problem], None],
    diagnose: Callable[[], Diagnosis],
) -> None:
    """Run until the group has committed every address in ``moved``.

    A member proposes its own new address, and waits for the others to propose theirs. Each
    committed address is removed from ``moved``, which ``save`` then writes to disk. Meanwhile,
    ``report`` receives the reason for the delay.
    """
    while moved:
        logged = logged_addresses(node)
        pending = {name: new for name, new in moved.items() if logged.get(name, new) != new}
        if engine.node_id in moved and engine.status().leader is None:
            # The group may have stored a wrong address, and this log would never show that.
            pending[engine.node_id] = moved[engine.node_id]
        waits = ", ".join(f"{name} at {address}" for name, address in pending.items())
        try:
            if engine.node_id in pending:
                steps = _steps(engine.node_id, pending, logged)
                if engine.status().leader is None:
                    await engine.request_change(steps, engine.scaled_timeout_s(REQUEST_TIMEOUT_S))
                else:
                    await node.change_membership(steps, engine.scaled_timeout_s(REQUEST_TIMEOUT_S))
            elif pending != moved:  # the log has some of the addresses; are they committed?
                log_index = engine.status().log_index
                if await node.wait_caught_up() >= log_index and logged == logged_addresses(node):
                    moved.clear()
                    moved.update(pending)
                    engine.redirect(moved)
                    save()
            else:
                text = f"the settings name {waits}, but no member has started there"
                report(Problem(Code.ADDRESS_UNUSED, text, pending))
        except errors.Halted, errors.Stopped, errors.StorageError:
            raise
        except errors.ConsensusError as error:
            if pending:  # otherwise the log has the addresses, and only the read failed
                text = f"the group has not stored the new addresses yet: {error}"
                diagnosis = diagnose()
                finding = diagnosis.finding()
                remedy = finding.remedy if finding else diagnosis.remedy_for_move()
                report(advised(Code.ADDRESSES_NOT_STORED, text, pending, remedy=remedy))
        await asyncio.sleep(RETRY_S)


def _steps(name: str, pending: Mapping[str, str], logged: Mapping[str, str]) -> list[UpdateMember]:
    """Return the membership changes that give the member ``name`` its new address."""
    if pending[name] not in (address for other, address in logged.items() if other != name):
        return [UpdateMember(name, pending[name])]
    # Another member still has the address, as in a swap. Placeholders free the addresses first.
    # They never reach the log, which gets only the result of all changes.
    freeing = [UpdateMember(each, f"moving.invalid:{port}") for port, each in enumerate(pending, 1)]
    return freeing + [UpdateMember(each, address) for each, address in pending.items()]
