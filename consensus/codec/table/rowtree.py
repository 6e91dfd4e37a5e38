"""An immutable B-tree from sort keys to strings, which holds a table's rows or an index.

A change copies only the nodes on one path and shares the rest, so keeping an old version, for a
snapshot or an undo, costs one reference. In an index, all strings are empty.

The shape of a tree depends on its history and differs between members, so no result may depend on
it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import Any, Final

from consensus.runtime import fast_paths

Order = tuple[Any, ...]
Tree = tuple[int, tuple[Order, ...], tuple[Any, ...]]
"""The height, the highest key in each child, and the children. Those at height 0 are the texts.
The garbage collector stops scanning plain tuples that contain only immutable values."""

EMPTY: Final[Tree] = (0, (), ())
CHILDREN_MAX: Final = fast_paths.limit(64, large=4)


def find(tree: Tree, key: Order) -> str | None:
    """Return the text of a key."""
    while True:
        height, keys, children = tree
        if (at := bisect_left(keys, key)) == len(keys):
            return None
        if not height:
            return children[at] if keys[at] == key else None
        tree = children[at]


def keys_between(tree: Tree, start: Order, stop: Order) -> Sequence[Order]:
    """Return the keys from ``start`` to before ``stop``. It is fast if they are in one leaf."""
    height, keys, children = tree
    while height and (at := bisect_left(keys, start)) < len(keys) and stop <= keys[at]:
        height, keys, children = children[at]
    if height:
        return [key for key, _ in items((height, keys, children), start, stop)]
    return keys[bisect_left(keys, start) : bisect_left(keys, stop)]


def texts_of(tree: Tree, known: Iterable[tuple[Order, str]]) -> list[str]:
    """Return the text for each (key, text) pair, looking it up in the tree where it is ""."""
    texts = []
    for key, text in known:
        if not text:
            height, keys, children = tree
            while height:  # ``find`` makes a page of rows slower
                height, keys, children = children[bisect_left(keys, key)]
            text = children[bisect_left(keys, key)]
        texts.append(text)
    return texts


def with_text(tree: Tree, key: Order, text: str | None) -> Tree:
    """Return the tree in which a key has this text, or is missing if it is None."""
    path = []
    height, keys, children = tree
    is_highest = not keys or keys[-1] < key
    while height:
        at = len(keys) - 1 if is_highest else bisect_left(keys, key)
        path.append((height, keys, children, at))
        height, keys, children = children[at]
    at = len(keys) if is_highest else bisect_left(keys, key)
    if is_highest or keys[at] != key:
        if text is None:
            return tree
        keys, children = _inserted(keys, at, key), _inserted(children, at, text)
    elif text is None:
        keys, children = _replaced(keys, at), _replaced(children, at)
    else:
        children = _replaced(children, at, text)
    # From the leaf upwards, ``node`` replaces the child at ``at``. It may be empty or too large.
    node: Tree = height, keys, children
    while path:
        height, keys, children, at = path.pop()
        if not (node_keys := node[1]):
            keys, children = _replaced(keys, at), _replaced(children, at)
        elif len(node_keys) > CHILDREN_MAX:
            low, high = _halves(node)
            keys = _replaced(keys, at, low[1][-1], high[1][-1])
            children = _replaced(children, at, low, high)
        else:
            if keys[at] is not node_keys[-1]:
                keys = _replaced(keys, at, node_keys[-1])
            children = _replaced(children, at, node)
        node = height, keys, children
    if len(keys) > CHILDREN_MAX:
        return of_nodes(_halves(node))
    while node[0] and len(node[2]) == 1:
        node = node[2][0]
    return node if keys else EMPTY


def _halves(node: Tree) -> list[Tree]:
    height, keys, children = node
    half = len(keys) // 2
    return [(height, keys[:half], children[:half]), (height, keys[half:], children[half:])]


def _inserted(items: tuple[Any, ...], at: int, new: Any) -> tuple[Any, ...]:
    changed = [*items]
    changed.insert(at, new)
    return tuple(changed)


def _replaced(items: tuple[Any, ...], at: int, *new: Any) -> tuple[Any, ...]:
    changed = [*items]  # joining slices would copy most items once more
    changed[at : at + 1] = new
    return tuple(changed)


def nodes_of(height: int, keys: Sequence[Order], children: Sequence[Any]) -> list[Tree]:
    """Return the nodes for children in ascending order."""
    return [
        (height, tuple(keys[at : at + CHILDREN_MAX]), tuple(children[at : at + CHILDREN_MAX]))
        for at in range(0, len(keys), CHILDREN_MAX)
    ]


def of_nodes(nodes: list[Tree]) -> Tree:
    """Return the tree of nodes that have the same height and are in ascending order."""
    while len(nodes) > 1:
        nodes = nodes_of(nodes[0][0] + 1, [node[1][-1] for node in nodes], nodes)
    return nodes[0] if nodes else EMPTY


def items(
    tree: Tree, start: Order | None = None, stop: Order | None = None, reverse: bool = False
) -> Iterator[tuple[Order, str]]:
    """Return the keys from ``start`` to before ``stop`` with their texts."""
    height, keys, children = tree
    first = 0 if start is None else bisect_left(keys, start)
    end = len(keys) if stop is None else bisect_left(keys, stop) + bool(height)
    step = -1 if reverse else 1
    if not height:
        return zip(keys[first:end][::step], children[first:end][::step], strict=True)
    parts = (items(child, start, stop, reverse) for child in children[first:end][::step])
    return chain.from_iterable(parts)


def differing_keys(one: Tree, other: Tree, nodes_max: int) -> set[Order] | None:
    """Return the keys whose texts differ; None if more than ``nodes_max`` nodes differ.

    It compares nodes and texts by identity, so it is fast for two versions of the same tree.
    """
    sides = [{id(one): one}, {id(other): other}]
    while True:
        sides = [{at: sides[n][at] for at in sides[n].keys() - sides[1 - n].keys()} for n in (0, 1)]
        if sum(map(len, sides)) > nodes_max:
            return None
        if not (height := max((node[0] for side in sides for node in side.values()), default=0)):
            break
        for side in sides:
            for at in [at for at, node in side.items() if node[0] == height]:
                children = side.pop(at)[2]
                side.update(zip(map(id, children), children, strict=True))
    texts = [
        {
            id(text): key
            for _, keys, each in side.values()
            for key, text in zip(keys, each, strict=True)
        }
        for side in sides
    ]
    return {texts[n][at] for n in (0, 1) for at in texts[n].keys() - texts[1 - n].keys()}


def changes(old: Tree, new: Tree) -> tuple[dict[Order, str], list[Order]]:
    """Return the added or changed items in ascending order, and the deleted keys.

    Unlike ``differing_keys``, it compares all texts, so the trees need not share any node.
    """
    changed, deleted = dict[Order, str](), list[Order]()
    if old is new:
        return changed, deleted
    remaining = items(old)
    before = next(remaining, None)
    for item in items(new):
        while before and before[0] < item[0]:
            deleted.append(before[0])
            before = next(remaining, None)
        if before != item:
            changed[item[0]] = item[1]
        if before and before[0] == item[0]:
            before = next(remaining, None)
    if before:
        deleted += [before[0], *map(itemgetter(0), remaining)]
    return changed, deleted


def count(tree: Tree, start: Order, stop: Order) -> int:
    """Return the number of keys from ``start`` to before ``stop``. It adds up whole leaves."""
    height, keys, children = tree
    first, last = bisect_left(keys, start), bisect_left(keys, stop)
    if not height or last < first:
        return max(0, last - first)
    inner = children[first + 1 : last]
    for _ in range(height - 1):
        inner = tuple(chain.from_iterable(map(itemgetter(2), inner)))
    edges = [count(children[at], start, stop) for at in {first, last} if at < len(keys)]
    return sum(map(len, map(itemgetter(1), inner))) + sum(edges)
