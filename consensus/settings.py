"""The settings of a member, as a ``Replica`` or ``raftyard serve`` receives them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, Literal

import attrs

from consensus.errors import ConfigError
from consensus.runtime.exports import declare_types
from consensus.runtime.net.addresses import check_address as check_address

if TYPE_CHECKING:
    from consensus.engine import Engine

# attrs copies the globals for ``__init__`` before ``MemberSettings`` is defined.
declare_types(__name__, {"consensus": ("Engine", "MemberSettings")})

EngineName = Literal["native", "pysyncobj", "local"]
EngineFactory = Callable[["MemberSettings"], "Engine"]
Members = Iterable[str] | Mapping[str, str]


@attrs.frozen(kw_only=True)
class MemberSettings:
    """The settings of a member, which an engine factory receives.

    Args:
        name: this member's id, a key of ``members``.
        members: the peer address of each initial member by its name, including this member.
        directory: the data directory, which may not exist yet.
        engine: "native", "pysyncobj", "local", or the factory that receives these settings.
        join: False for an initial member. For a member that joins a running group, this is the
            address of an existing member to send the join request to, or True if the new member has
            already been added.
        replaces_lost: whether a joining member may replace a lost member that has the same address.
        restore: a backup from which to bootstrap a new group, or None to start with an empty state.
        secret: the group's secret. The engine must use it to protect its connections, or else raise
            ``ConfigError``.
        default_cluster: the name of a new group if ``options`` has no ``cluster``.
        options: the remaining keyword arguments of ``Replica``, or the flags of ``raftyard serve``
            under the names of ``EngineOptions``.
    """

    name: str
    members: Mapping[str, str]
    directory: Path
    engine: EngineName | EngineFactory = "native"
    join: bool | str = False
    replaces_lost: bool = False
    restore: Path | None = None
    secret: str | bytes | None = attrs.field(default=None, repr=False)
    default_cluster: str = "raftyard"
    options: Mapping[str, Any] = attrs.field(factory=dict, repr=False)

    @property
    def address(self) -> str:
        """Where the other members reach this one."""
        return self.members[self.name]

    @property
    def listen(self) -> str:
        """Where this member listens for the others."""
        return self.options.get("listen") or self.address


def named_members(name: str, members: Members) -> tuple[str, dict[str, str]]:
    """Return this member's name and all addresses by name. In a list, addresses are the names."""
    if not isinstance(members, Mapping):
        check_address("name", name)
        addresses = members.split(",") if isinstance(members, str) else members
        name = name.strip()
        members = {text: text for each in (name, *addresses) if (text := str(each).strip())}
    for address in members.values():
        check_address("members", address)
    if name not in members:
        raise ConfigError(f"{name!r} is not among the members: {', '.join(members)}")
    return name, dict(sorted(members.items()))


def data_directory(name: str, directory: Path | str | None) -> Path:
    """Return the absolute path of a member's directory; by default ``NAME.raftyard``."""
    if directory is None:
        directory = re.sub(r"[^\w.-]", "_", name) + ".raftyard"
    return Path(directory).absolute()
