"""Nodes and events, the results of v2 requests."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import attrs

from kvstore.pb.mvccpb_pb2 import KeyValue
from kvstore.v2.paths import ROOT, marker

DEPTH_MAX: Final = 120
"""Levels of directories. Each is one condition of a transaction, which may have 128 by default."""


@attrs.define(slots=True)
class TreeNode:
    """A file or a directory; ``value`` is None for directories and deleted files."""

    key: bytes
    value: bytes | None = None
    is_directory: bool = False
    created_index: int = 0
    modified_index: int = 0
    lease: int = 0
    children: dict[bytes, TreeNode] = attrs.field(factory=dict)
    """By v3 key, because v3 clients can create a file and a directory of the same name."""

    @classmethod
    def of(cls, kv: KeyValue) -> TreeNode:
        """Return the file of a v3 key, or the directory of a marker."""
        indexes = (kv.create_revision, kv.mod_revision)
        if kv.key.endswith(b"/"):
            return cls(kv.key[:-1] or ROOT, None, True, *indexes, kv.lease)
        return cls(kv.key, kv.value, False, *indexes, kv.lease)

    @classmethod
    def directory(cls, key: bytes, first: KeyValue) -> TreeNode:
        """Return a directory without children, given the first v3 key with its prefix."""
        if first.key == marker(key):
            return cls.of(first)
        return cls(key, None, True, first.create_revision, first.create_revision)

    def add(self, kv: KeyValue, recursive: bool) -> None:
        """Add the next v3 key below this directory, and the directories between them."""
        parent, prefix = self, marker(self.key)
        *directories, name = kv.key[len(prefix) :].split(b"/", DEPTH_MAX)
        for directory in directories:
            prefix += directory + b"/"
            if prefix not in parent.children:
                parent.children[prefix] = TreeNode.directory(prefix[:-1], kv)
            if not recursive:
                return
            parent = parent.children[prefix]
        if name:
            parent.children[kv.key] = TreeNode.of(kv)

    def sorted_children(self) -> list[TreeNode]:
        """Return the children in the order of their names."""
        return sorted(self.children.values(), key=lambda child: child.key)

    def descendants(self) -> Iterator[TreeNode]:
        """Yield all nodes below this one, each directory before its contents."""
        for child in self.sorted_children():
            yield child
            yield from child.descendants()


@attrs.frozen(slots=True)
class Event:
    """The result of a request at the store's ``index``; ``action`` has etcd's names."""

    action: str
    index: int
    node: TreeNode
    previous: TreeNode | None = None

    @classmethod
    def deletion(cls, action: str, index: int, previous: TreeNode) -> Event:
        """Return the event for a deleted node."""
        node = TreeNode(previous.key, None, previous.is_directory, previous.created_index, index)
        return cls(action, index, node, previous)
