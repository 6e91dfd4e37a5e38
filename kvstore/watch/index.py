"""Finds the watchers of a key.

Watchers of a single key are in a dictionary. The ranges of the others are the nodes of a treap,
ordered by (begin, end). Each node knows the greatest end in its subtree, so that a search skips
subtrees without a match (an interval tree as in Cormen et al., "Introduction to Algorithms",
section 14.3). Watchers of the same range share a node. A search takes O(log ranges + matches).

Range ends follow etcd: ``b""`` means a single key, ``b"\\0"`` all keys from ``key`` on.
"""

from __future__ import annotations

import random
from collections.abc import Iterator

import attrs

FROM_KEY = b"\0"


def range_is_empty(key: bytes, range_end: bytes) -> bool:
    """Return whether [key, range_end) contains no key; etcd refuses to watch such a range."""
    return range_end not in (b"", FROM_KEY) and key >= range_end


@attrs.define(slots=True, eq=False)
class _Node[W]:
    """A range; ``end`` and ``max_end`` are None if it has no end."""

    begin: bytes
    end: bytes | None
    max_end: bytes | None
    priority: float
    left: _Node[W] | None = None
    right: _Node[W] | None = None
    watchers: dict[W, None] = attrs.field(factory=dict)

    def update_max_end(self) -> None:
        """Compute ``max_end`` from this node and its children."""
        greatest = self.end
        for child in (self.left, self.right):
            if child is None or greatest is None:
                continue
            if child.max_end is None or child.max_end > greatest:
                greatest = child.max_end
        self.max_end = greatest


def _before[W](begin: bytes, end: bytes | None, node: _Node[W]) -> bool:
    """Return whether a range is ordered before a node."""
    if begin != node.begin:
        return begin < node.begin
    return end is not None and (node.end is None or end < node.end)


def _merge[W](left: _Node[W] | None, right: _Node[W] | None) -> _Node[W] | None:
    """Join two treaps; all ranges of ``left`` are before those of ``right``."""
    if left is None:
        return right
    if right is None:
        return left
    if left.priority < right.priority:
        left.right = _merge(left.right, right)
        left.update_max_end()
        return left
    right.left = _merge(left, right.left)
    right.update_max_end()
    return right


def _split[W](
    node: _Node[W] | None, begin: bytes, end: bytes | None
) -> tuple[_Node[W] | None, _Node[W] | None]:
    """Split a treap into the ranges up to [begin, end) and those after it."""
    if node is None:
        return None, None
    if _before(begin, end, node):
        left, rest = _split(node.left, begin, end)
        node.left = rest
        node.update_max_end()
        return left, node
    rest, right = _split(node.right, begin, end)
    node.right = rest
    node.update_max_end()
    return node, right


class WatchIndex[W]:
    """A set of watchers that can be searched by key."""

    def __init__(self) -> None:
        self._exact: dict[bytes, dict[W, None]] = {}
        self._ranges: dict[tuple[bytes, bytes], _Node[W]] = {}
        self._root: _Node[W] | None = None
        self._size = 0
        self._random = random.Random(1)  # Priorities balance the tree; runs stay repeatable.

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[W]:
        for group in self._exact.values():
            yield from group
        for node in self._ranges.values():
            yield from node.watchers

    def add(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Add a watcher that is not in the index."""
        self._size += 1
        if range_end == b"":
            self._exact.setdefault(key, {})[watcher] = None
            return
        node = self._ranges.get((key, range_end))
        if node is None:
            end = None if range_end == FROM_KEY else range_end
            node = _Node(key, end, end, self._random.random())
            self._ranges[key, range_end] = node
            left, right = _split(self._root, key, end)
            self._root = _merge(_merge(left, node), right)
        node.watchers[watcher] = None

    def remove(self, watcher: W, key: bytes, range_end: bytes) -> None:
        """Remove a watcher that was added with this key and range end, or raise ``KeyError``."""
        if range_end == b"":
            group = self._exact[key]
            del group[watcher]
            if not group:
                del self._exact[key]
        else:
            node = self._ranges[key, range_end]
            del node.watchers[watcher]
            if not node.watchers:
                del self._ranges[key, range_end]
                self._root = self._remove_node(self._root, node)
        self._size -= 1

    def match(self, key: bytes) -> list[dict[W, None]]:
        """Return the watchers of ``key`` in groups, one for each matching key or range.

        The groups belong to the index: do not change them, nor the index while using them.
        """
        group = self._exact.get(key)
        found = [group] if group else []
        node = self._root
        if node is None:
            return found
        pending: list[_Node[W]] = []
        while True:
            if node.begin <= key:
                if node.end is None or node.end > key:
                    found.append(node.watchers)
                right = node.right
                if right is not None and (right.max_end is None or right.max_end > key):
                    pending.append(right)
            left = node.left
            if left is not None and (left.max_end is None or left.max_end > key):
                node = left
            elif pending:
                node = pending.pop()
            else:
                return found

    def _remove_node(self, root: _Node[W] | None, node: _Node[W]) -> _Node[W] | None:
        """Return the treap ``root`` without ``node``."""
        if root is node or root is None:
            return _merge(node.left, node.right)
        if _before(node.begin, node.end, root):
            root.left = self._remove_node(root.left, node)
        else:
            root.right = self._remove_node(root.right, node)
        root.update_max_end()
        return root
