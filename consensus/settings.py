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
        members: the peer address of each founding member by its name, including this member.
        directory: the data directory, which may not exist yet.
        engine: "native", "pysyncobj", "local", or the factory that receives these settings.
        join: False for a founding member. Otherwise the member joins a running group: the address
            of a member that it asks to add it, or True if it was added already.
        replaces_lost: a member that joins may replace a lost member that has its address.
        restore: a backup with which a new group begins; None for an empty state.
        secret: the engine must protect its connections with it, or raise ``ConfigError``.
        default_cluster: the name of a new group if ``options`` has no ``cluster``.
        options: the further keyword arguments of ``Replica``, or the flags of ``raftyard serve``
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
