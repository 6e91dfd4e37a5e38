"""What a ``SyncObjHost`` needs of a member or a read-only node."""

from __future__ import annotations

from typing import Literal, NamedTuple, Protocol

from consensus.syncobj.config import _RAFT_STATE

Request = Literal["add", "remove", "transfer"]


class View(NamedTuple):
    """What a node knows about its cluster. It is immutable, so all threads can read it.

    Args:
        others: the addresses of the other members.
        connected: those of them to which there is a connection.
        readers: the ids of connected read-only nodes.
        can_submit: whether a command can reach the leader now.
        ready: whether the node has caught up with a leader since its start.
        log_calls: calls since the last snapshot.
        progress: address, match index and next index of each other member, on the leader.
        code_version_max: the newest code version that all members have, as far as is known.
    """

    others: frozenset[str]
    connected: frozenset[str] = frozenset()
    readers: frozenset[str] = frozenset()
    state: int = _RAFT_STATE.FOLLOWER
    term: int = 0
    leader: str | None = None
    can_submit: bool = False
    ready: bool = False
    log_calls: int = 0
    progress: tuple[tuple[str, int, int], ...] = ()
    code_version_max: int | None = None


class Backend(Protocol):
    """Replicates commands, and applies them to the node's state machine."""

    @property
    def failure(self) -> str:
        """Why the node cannot continue; empty if it can."""

    async def start(self) -> None: ...

    async def stop(self) -> None: ...

    def halt(self, reason: str) -> None:
        """Apply and store nothing further."""

    def view(self) -> View: ...

    def submit(self, command: bytes) -> None:
        """Send a command to the leader once. It may be lost."""

    def compact(self) -> None:
        """Compact the log soon, if there is one."""

    async def request(self, request: Request, address: str) -> int:
        """Change the members or the leader; return a ``FAIL_REASON``."""
