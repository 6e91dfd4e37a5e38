"""Limits on the members of a group: names, addresses, contexts, and their number.

Members send names and addresses in a first message of bounded length, and each change of members
writes all of them to the log. So values that are too long are refused before they are logged.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from consensus.errors import ChangeRefused, ConfigError, ConsensusError
from consensus.raft.changes import MEMBERS_MAX
from consensus.transport.dialling import check_address
from consensus.types import AddMember, MemberChange, NodeId, UpdateMember

NAME_BYTES_MAX: Final = 1024
"""Length of a member's or a cluster's name."""

ADDRESS_BYTES_MAX: Final = 1024
"""Length of a member's address; a host name has at most 253 bytes."""

FOUNDERS_BYTES_MAX: Final = 32 * 1024
"""Length of all founding members' names, which members send to each other."""

CONTEXT_BYTES_MAX: Final = 64 * 1024
"""Length of the application's data about one member."""

STEPS_MAX: Final = 100
"""Steps in one change of members."""


def check_founders(
    cluster: str, members: Mapping[NodeId, str], contexts: Mapping[NodeId, bytes]
) -> None:
    """Raise ``ConfigError`` if a group has too many members, or values that are too long."""
    _check_length(ConfigError, "the cluster's name", cluster.encode(), NAME_BYTES_MAX)
    names = ", ".join(members).encode()
    _check_length(ConfigError, "the list of all members' names", names, FOUNDERS_BYTES_MAX)
    for name, address in members.items():
        _check_member(ConfigError, name, address, contexts.get(name, b""))
    if len(members) > MEMBERS_MAX:
        raise ConfigError(f"a group of {len(members)} members; at most {MEMBERS_MAX} are allowed")


def check_changes(changes: Sequence[MemberChange]) -> None:
    """Raise ``ChangeRefused`` if a change of members is empty, too long or malformed."""
    if not changes:
        raise ChangeRefused("a change of members needs at least one step")
    if len(changes) > STEPS_MAX:
        raise ChangeRefused(f"a change of {len(changes)} steps; at most {STEPS_MAX} are allowed")
    for change in changes:
        if not change.node_id:
            raise ChangeRefused("a member's id must not be empty")
        if isinstance(change, AddMember | UpdateMember):
            _check_member(ChangeRefused, change.node_id, change.address, change.context or b"")
            try:
                check_address(change.address)
            except ConfigError as error:
                raise ChangeRefused(f"the address of member {change.node_id!r}: {error}") from None


def _check_member(error: type[ConsensusError], name: NodeId, address: str, context: bytes) -> None:
    shown = name if len(name) <= 40 else f"{name[:40]}..."
    _check_length(error, f"the name of member {shown}", name.encode(), NAME_BYTES_MAX)
    _check_length(error, f"the address of member {shown}", address.encode(), ADDRESS_BYTES_MAX)
    _check_length(error, f"the context of member {shown}", context, CONTEXT_BYTES_MAX)


def _check_length(error: type[ConsensusError], what: str, data: bytes, limit: int) -> None:
    if len(data) > limit:
        raise error(f"{what} has {len(data)} bytes; at most {limit} are allowed")
