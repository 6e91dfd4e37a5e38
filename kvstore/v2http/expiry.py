"""The leader removes a directory with its keys when its time to live ends.

It proposes an ordinary transaction, which members of all releases apply equally, and only then
revokes the lease. If it stops in between, the next leader finds a lease without keys.

A transaction names no term, so that of a deposed leader could be applied after a client has
refreshed the directory at the next leader. A refresh therefore writes the marker again, and the
transaction requires the marker's revision.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from itertools import islice

from consensus.runtime.logs import get_logger
from consensus.types import Applied
from kvstore.apply.machine import KVStateMachine
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller, Command
from kvstore.v2.leases import is_directory_lease
from kvstore.v2.paths import ROOT, range_end, to_text

log = get_logger(__name__)


async def remove_directories(
    machine: KVStateMachine, propose: Callable[[bytes], Awaitable[Applied]], leases: Sequence[int]
) -> None:
    """Remove the directories of expired leases. Raises the errors of ``propose``."""
    commands = list(_removals(machine, leases))
    proposals = (propose(command.SerializeToString()) for command in commands)
    for outcome in await asyncio.gather(*proposals, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome


def _removals(machine: KVStateMachine, leases: Sequence[int]) -> Iterator[Command]:
    for lease in filter(is_directory_lease, leases):
        marker = _marker_of(machine, lease)
        if marker is None or (head := machine.store.head(marker)) is None:
            continue
        if user := _user_of_only_the_marker(machine, marker):
            log.warning(
                "an expired v2 directory keeps its keys, because a user may write the directory "
                "but not all its keys: grant the permission with --prefix",
                directory=to_text(marker),
                user=user,
            )
            continue
        unchanged = pb.Compare(key=marker, target=pb.Compare.MOD, mod_revision=head.mod_revision)
        delete = pb.DeleteRangeRequest(key=marker, range_end=range_end(marker))
        removal = pb.TxnRequest(
            compare=[unchanged], success=[pb.RequestOp(request_delete_range=delete)]
        )
        yield Command(txn=removal, caller=Caller(member=True))


def _marker_of(machine: KVStateMachine, lease: int) -> bytes | None:
    """Return the only key of a lease, if it is the marker of a directory."""
    match list(islice(machine.lessor.iter_keys(lease), 2)):
        case [key] if key.startswith(ROOT) and key.endswith(b"/") and key != ROOT:
            return key
    return None


def _user_of_only_the_marker(machine: KVStateMachine, marker: bytes) -> str:
    """Return a user who could have set the time to live, but may not delete the keys, or ""."""
    auth = machine.auth
    if auth.enabled:
        for user in auth.users:
            access = machine.authorizer.access(Caller(user=user, auth_revision=auth.revision))
            if (
                access
                and access.write.covers(marker)
                and not access.write.covers(marker, range_end(marker))
            ):
                return user
    return ""
