"""Ids of data directories: detect a member that lost its data.

A member that starts with an empty directory has forgotten its votes and what it acknowledged. It
could vote again, and elect a leader that lacks committed entries. So each directory gets a random
id at its first use. Members store each other's ids when they first connect, and refuse a connection
if the ids differ later. The member whose id has changed stops, and does not start again.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from functools import partial
from typing import Final

from consensus.storage.directory import DataDirectory
from consensus.storage.jobs import Job
from consensus.types import NodeId

ID_BYTES: Final = 8


class DirectoryIds:
    """The directory ids that a member knows, its own included; ``data`` stores them.

    ``store`` queues a job that is done before this member next votes or acknowledges an entry.
    ``lost`` is called with a peer that knows this member with another directory.
    """

    def __init__(
        self,
        data: DataDirectory,
        node_id: NodeId,
        store: Callable[[Job], object],
        lost: Callable[[NodeId], object] = lambda peer: None,
    ) -> None:
        self._lost = lost
        self._data = data
        self._node_id = node_id
        self._store = store
        if node_id not in data.directory_ids:
            data.set_directory_id(node_id, secrets.token_hex(ID_BYTES))
        self._ids = dict(data.directory_ids)

    def of(self, node: NodeId) -> str:
        """Return a member's directory id; empty if this member has never connected to it."""
        return self._ids.get(node, "")

    def remember(self, peer: NodeId, directory_id: str) -> None:
        """Store a peer's first ID. A stored ID is never replaced."""
        if directory_id and not self.of(peer):
            self._ids[peer] = directory_id
            self._store(partial(self._data.set_directory_id, peer, directory_id))

    def refusal(self, sender: NodeId, sender_id: str, own_id: str, is_joining: bool = False) -> str:
        """Return why a peer must be refused; empty if it need not.

        Args:
            sender: the peer.
            sender_id: its directory id.
            own_id: the id that it has stored for this member; empty if it has none.
            is_joining: it has received nothing from a group. It may have tried to join an abandoned
                group, so it cannot stop this member.
        """
        if is_joining and own_id not in ("", self.of(self._node_id)):
            return (
                f"{sender} tried to join a group in which {self._node_id} had a different data "
                f"directory. If {self._node_id} has lost its data, stop it and remove it from that "
                f"group. If that group was abandoned, let {sender} join with an empty directory"
            )
        for member, said in ((sender, sender_id), (self._node_id, own_id)):
            if said and self.of(member) not in ("", said):
                if member == self._node_id:
                    self._lost(sender)
                return (
                    f"{member} restarted with a different data directory and has lost its votes "
                    "and acknowledged entries. Start it with its original data; if they are "
                    "lost, remove it from the group while a majority is running, add it "
                    "again under a new name, and start that with an empty directory"
                )
        self.remember(sender, sender_id)
        return ""


class ChangingDirectoryIds(DirectoryIds):
    """Accepts a peer with another directory, and calls ``changed``. The first id stays stored."""

    def __init__(
        self,
        data: DataDirectory,
        node_id: NodeId,
        store: Callable[[Job], object],
        changed: Callable[[NodeId], None],
    ) -> None:
        super().__init__(data, node_id, store)
        self._changed = changed
        self._latest: dict[NodeId, str] = {}

    def refusal(self, sender: NodeId, sender_id: str, own_id: str, is_joining: bool = False) -> str:
        if self._latest.setdefault(sender, sender_id) != sender_id:
            self._latest[sender] = sender_id
            self._changed(sender)
        return "" if self.of(sender) else super().refusal(sender, sender_id, "")
