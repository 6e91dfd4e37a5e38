"""Finds the leases whose revocation is committed, but not yet applied on this member.

Another member may have acknowledged such a revocation, so the leader must not renew the lease. All
other leases are renewed at once, even while a large write or a slow disk delays applying.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from consensus.types import Committed
from kvstore.pb.command_pb2 import Command, LeaseExpire
from kvstore.pb.etcdserverpb_pb2 import LeaseRevokeRequest

_TAGS: Final = (
    Command(lease_revoke=LeaseRevokeRequest()).SerializeToString()[:1],
    Command(lease_expire=LeaseExpire()).SerializeToString()[:1],
)
"""The first byte of the commands that revoke leases."""


class PendingRevocations:
    """Reads each command that ``Node.unapplied`` returns at most once."""

    def __init__(self, unapplied: Callable[[], Sequence[Committed]]) -> None:
        self._unapplied = unapplied
        self._read_index = 0
        self._indexes: dict[int, int] = {}

    def find(self) -> dict[int, int]:
        """Return the index of the last command that revokes a lease, by the lease's ID."""
        runs = self._unapplied()
        if not runs:
            return {}
        found = {id: index for id, index in self._indexes.items() if index >= runs[0].index}
        for run in reversed(runs):
            if run.index <= self._read_index:
                break
            for index, encoded in enumerate(run.commands, run.index):
                if encoded.startswith(_TAGS):
                    command = Command.FromString(encoded)
                    for id in command.lease_expire.ids or (command.lease_revoke.ID,):
                        found[id] = max(index, found.get(id, 0))
        self._read_index, self._indexes = runs[-1].index, found
        return found
