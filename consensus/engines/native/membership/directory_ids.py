"""Ids of data directories: detect a member that lost its data.

A member that starts with an empty directory has forgotten its votes and what it acknowledged. It
could vote again, and elect a leader that lacks committed entries. So each directory gets a random
id at its first use. Members store each other's ids when they first connect, and refuse a connection
if the ids differ later.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable
from typing import Final

from consensus.errors import StorageError
from consensus.storage.directory import DataDirectory
from consensus.types import NodeId

ID_BYTES: Final = 8


class DirectoryIds:
    """The directory ids that a member knows, its own included; ``data`` stores them."""

    def __init__(self, data: DataDirectory, node_id: NodeId) -> None:
        self._data = data
        self._node_id = node_id
        if not self.of(node_id):
            data.set_directory_id(node_id, secrets.token_hex(ID_BYTES))

    def of(self, node: NodeId) -> str:
        """Return a member's directory id; empty if this member has never connected to it."""
        return self._data.directory_ids.get(node, "")

    def refusal(self, sender: NodeId, sender_id: str, own_id: str) -> str:
        """Return why a peer must be refused; empty if it need not.

        A new peer's id is stored before any of its messages is handled.

        Args:
            sender: the peer.
            sender_id: its directory id; empty if its release has none, which is not checked.
            own_id: the id that it has stored for this member; empty if it has none.
        """
        for member, said in ((sender, sender_id), (self._node_id, own_id)):
            if said and self.of(member) not in ("", said):
                return (
                    f"{member} restarted with a different data directory and has lost its votes "
                    "and acknowledged entries. Start it with its original data; if they are "
                    "lost, remove it from the group while a majority is running, add it "
                    "again as a new member, and start that with an empty directory"
                )
        if sender_id and not self.of(sender):
            try:
                self._data.set_directory_id(sender, sender_id)
            except StorageError as error:
                return f"{self._node_id} cannot store the id of a new peer's directory: {error}"
        return ""


class ChangingDirectoryIds(DirectoryIds):
    """Accepts a peer with another directory, and calls ``changed``. The first id stays stored."""

    def __init__(
        self, data: DataDirectory, node_id: NodeId, changed: Callable[[NodeId], None]
    ) -> None:
        super().__init__(data, node_id)
        self._changed = changed
        self._latest: dict[NodeId, str] = {}

    def refusal(self, sender: NodeId, sender_id: str, own_id: str) -> str:
        if self._latest.setdefault(sender, sender_id) != sender_id:
            self._latest[sender] = sender_id
            self._changed(sender)
        return "" if self.of(sender) else super().refusal(sender, sender_id, "")
