"""How the harness asks a member whether it serves, and whether it leads."""

from __future__ import annotations

import abc
import zlib

import attrs


@attrs.frozen(slots=True)
class MemberStatus:
    """A member's own view of the group.

    Args:
        member_id: any nonzero number that identifies this member.
        leader_id: the ``member_id`` of the leader, or 0 if the member knows no leader.
        term: the member's term. If several members claim to be the leader, chaos believes the one
            with the highest term.
        revision: how far the member has applied the changes.
    """

    member_id: int
    leader_id: int
    term: int
    revision: int

    @property
    def leads(self) -> bool:
        """Whether the member considers itself the leader."""
        return self.leader_id != 0 and self.leader_id == self.member_id


class Control(abc.ABC):
    """A client that chaos uses to monitor one member. Network faults do not affect it.

    Define ``probe`` in your subclass. If the system has a leader, also define ``leads`` or
    ``status``. Any exception is taken to mean that the member is not responding, and calls that
    time out are cancelled.

    Args:
        address: the "host:port" on which the member serves clients.
        timeout_s: how long a call may take.
    """

    def __init__(self, address: str, timeout_s: float) -> None:
        self.address = address
        self.timeout_s = timeout_s

    @abc.abstractmethod
    async def probe(self, timeout_s: float | None = None) -> None:
        """Return normally if the member is serving requests, and raise an exception otherwise."""

    async def leads(self) -> bool:
        """Return whether the member considers itself the leader."""
        return _overrides(self, "status") and (await self.status()).leads

    async def status(self) -> MemberStatus:
        """Return the member's view of the group. Define it if the system has terms."""
        if not _overrides(self, "leads"):
            await self.probe(self.timeout_s)
        own_id = zlib.crc32(self.address.encode()) + 1
        unknown_id = -1
        return MemberStatus(own_id, own_id if await self.leads() else unknown_id, 0, 0)

    async def close(self) -> None:
        """Close the connection, if the subclass keeps one."""


def reports_leader(control: Control) -> bool:
    return _overrides(control, "status") or _overrides(control, "leads")


def _overrides(control: Control, method: str) -> bool:
    return getattr(type(control), method) is not getattr(Control, method)
