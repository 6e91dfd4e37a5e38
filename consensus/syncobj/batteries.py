"""Replicated data structures, for the ``consumers`` of a ``SyncObj``.

Methods that change data are ``replicated``; the others read this node's local copy. Methods and
private attributes have the same names as in PySyncObj, so that its journals and dumps can be
converted.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import ItemsView, Iterable, Iterator, KeysView, ValuesView
from typing import Any

from consensus.syncobj.consumer import SyncObjConsumer
from consensus.syncobj.decorators import replicated
from consensus.syncobj.locks import ReplLockManager

__all__ = [
    "ReplCounter",
    "ReplDict",
    "ReplList",
    "ReplLockManager",
    "ReplPriorityQueue",
    "ReplQueue",
    "ReplSet",
]


class ReplCounter(SyncObjConsumer):
    """A replicated counter.

    Methods that change it return None immediately. With ``sync=True``, they wait and return the new
    value.
    """

    def __init__(self) -> None:
        super().__init__()
        self.__counter = 0

    def get(self) -> int:
        """Return this node's value, which may be stale. A new counter is 0."""
        return self.__counter

    @replicated
    def set(self, newValue: int) -> int:
        """Replace the value; return ``newValue``."""
        return self.__store(newValue)

    @replicated
    def add(self, value: int) -> int:
        """Add ``value``; return the new value."""
        return self.__store(self.__counter + value)

    @replicated
    def sub(self, value: int) -> int:
        """Subtract ``value``; return the new value, which can be negative."""
        return self.__store(self.__counter - value)

    @replicated
    def inc(self) -> int:
        """Add 1; return the new value."""
        return self.__store(self.__counter + 1)

    def __store(self, value: int) -> int:
        self.__counter = value
        return value


class _Collection(SyncObjConsumer):
    """The reads that lists, dictionaries and sets share."""

    def rawData(self) -> Any:
        """Return this node's copy. Do not change it."""
        raise NotImplementedError

    def __len__(self) -> int:
        return len(self.rawData())

    def __contains__(self, item: object) -> bool:
        return item in self.rawData()

    def __iter__(self) -> Iterator[Any]:
        return iter(list(self.rawData()))


class ReplList(_Collection):
    """A replicated ``list``. Item assignment requires code version 1, but ``set`` does not.

    Methods that change the data return None immediately. With ``sync=True``, they wait until the
    change is applied, and then return its result or raise its exception.
    """

    def __init__(self) -> None:
        super().__init__()
        self.__data: list[Any] = []

    def rawData(self) -> list[Any]:
        return self.__data

    def get(self, position: int | slice) -> Any:
        """Return an item or a slice of this node's copy, like ``self[position]``."""
        return self.__data[position]

    __getitem__ = get

    def index(self, element: Any) -> int:
        """Return the first position of ``element`` in this node's copy, or raise ``ValueError``."""
        return self.__data.index(element)

    def count(self, element: Any) -> int:
        """Return how many items of this node's copy equal ``element``."""
        return self.__data.count(element)

    @replicated
    def reset(self, newData: list[Any]) -> None:
        """Replace all items. Raises ``TypeError`` if ``newData`` is not a ``list``."""
        self.__data = _checked(newData, list)

    @replicated
    def set(self, position: int, newValue: Any) -> None:
        """Replace the item at ``position``. Raises ``IndexError`` if there is none."""
        self.__data[position] = newValue

    @replicated(ver=1)
    def __setitem__(self, position: int, element: Any) -> None:
        self.__data[position] = element

    @replicated
    def append(self, item: Any) -> None:
        """Add an item at the end."""
        self.__data.append(item)

    @replicated
    def extend(self, other: Iterable[Any]) -> None:
        """Append several items.

        If you pass a set, its items are added in the same order on every node.
        """
        is_set = isinstance(other, set | frozenset)
        self.__data += sorted(other, key=_sort_key) if is_set else other

    @replicated
    def insert(self, position: int, element: Any) -> None:
        """Insert ``element`` before the item at ``position``."""
        self.__data.insert(position, element)

    @replicated
    def remove(self, element: Any) -> None:
        """Remove the first item that equals ``element``. Raises ``ValueError`` if there is none."""
        self.__data.remove(element)

    @replicated
    def pop(self, position: int | None = None) -> Any:
        """Remove and return the item at ``position``, by default the last item.

        Raises ``IndexError`` if there is no such item.
        """
        return self.__data.pop(-1 if position is None else position)

    @replicated
    def sort(self, reverse: bool = False) -> None:
        """Sort the items in place; in descending order with ``reverse``."""
        self.__data.sort(reverse=reverse)


class ReplDict(_Collection):
    """A replicated ``dict``.

    Methods that change the data return None immediately. With ``sync=True``, they wait until the
    change is applied, and then return its result or raise its exception.
    """

    def __init__(self) -> None:
        super().__init__()
        self.__data: dict[Any, Any] = {}

    def rawData(self) -> dict[Any, Any]:
        return self.__data

    def __getitem__(self, key: Any) -> Any:
        return self.__data[key]

    def get(self, key: Any, default: Any = None) -> Any:
        """Return the value of ``key`` in this node's copy; ``default`` if the key is missing."""
        return self.__data.get(key, default)

    def keys(self) -> KeysView[Any]:
        """Return a view of this node's keys. It reflects later changes until ``reset``."""
        return self.__data.keys()

    def values(self) -> ValuesView[Any]:
        """Return a view of this node's values. It reflects later changes until ``reset``."""
        return self.__data.values()

    def items(self) -> ItemsView[Any, Any]:
        """Return a view of this node's items. It reflects later changes until ``reset``."""
        return self.__data.items()

    @replicated
    def reset(self, newData: dict[Any, Any]) -> None:
        """Replace all items. Raises ``TypeError`` if ``newData`` is not a ``dict``."""
        self.__data = _checked(newData, dict)

    @replicated
    def set(self, key: Any, value: Any) -> None:
        """Store a value. Unlike ``self[key] = value``, it accepts ``sync`` and ``callback``."""
        self.__data[key] = value

    @replicated
    def __setitem__(self, key: Any, value: Any) -> None:
        self.__data[key] = value

    @replicated
    def setdefault(self, key: Any, default: Any) -> Any:
        """Store ``default`` if ``key`` is missing; return the key's value."""
        return self.__data.setdefault(key, default)

    @replicated
    def update(self, other: Any) -> None:
        """Store all items of a mapping, or of a list of (key, value) pairs, in one call."""
        self.__data.update(other)

    @replicated
    def pop(self, key: Any, default: Any = None) -> Any:
        """Remove ``key`` and return its value; ``default`` if the key is missing."""
        return self.__data.pop(key, default)

    @replicated
    def clear(self) -> None:
        """Remove all keys."""
        self.__data.clear()


class ReplSet(_Collection):
    """A replicated ``set``.

    Methods that change the data return None immediately. With ``sync=True``, they wait until the
    change is applied, and then return its result or raise its exception.
    """

    def __init__(self) -> None:
        super().__init__()
        self.__data: set[Any] = set()

    def rawData(self) -> set[Any]:
        return self.__data

    @replicated
    def reset(self, newData: set[Any]) -> None:
        """Replace all items. Raises ``TypeError`` if ``newData`` is not a ``set``."""
        self.__data = _checked(newData, set)

    @replicated
    def add(self, item: Any) -> None:
        """Add an item, unless the set has an equal one."""
        self.__data.add(item)

    @replicated
    def update(self, other: Iterable[Any]) -> None:
        """Add all items of ``other`` in one call."""
        self.__data.update(other)

    @replicated
    def remove(self, item: Any) -> None:
        """Remove an item. Raises ``KeyError`` if it is missing."""
        self.__data.remove(item)

    @replicated
    def discard(self, item: Any) -> None:
        """Remove an item. Does nothing if it is missing."""
        self.__data.discard(item)

    @replicated
    def pop(self) -> Any:
        """Remove and return an item, the same one on all nodes. Takes linear time."""
        if not self.__data:
            raise KeyError("pop from an empty set")
        item = min(self.__data, key=_sort_key)
        self.__data.remove(item)
        return item

    @replicated
    def clear(self) -> None:
        """Remove all items."""
        self.__data.clear()


class _Queue(SyncObjConsumer):
    """The reads that both queues share."""

    def __len__(self) -> int:
        raise NotImplementedError

    def qsize(self) -> int:
        """Return the number of items in this node's copy."""
        return len(self)

    def empty(self) -> bool:
        """Whether this node's copy has no items."""
        return not len(self)


class ReplQueue(_Queue):
    """A replicated FIFO queue that holds up to ``maxsize`` items (0 means no limit).

    Methods that change the data return None immediately. With ``sync=True``, they wait until the
    change is applied, and then return its result or raise its exception.
    """

    def __init__(self, maxsize: int = 0) -> None:
        super().__init__()
        self.__maxsize = maxsize
        self.__data: deque[Any] = deque()

    def __len__(self) -> int:
        return len(self.__data)

    def full(self) -> bool:
        """Whether this node's copy has ``maxsize`` items; always False without a limit."""
        return 0 < self.__maxsize <= len(self)

    @replicated
    def put(self, item: Any) -> bool:
        """Add an item; return False if the queue is full."""
        if self.full():
            return False
        self.__data.append(item)
        return True

    @replicated
    def get(self, default: Any = None) -> Any:
        """Remove and return the oldest item; ``default`` if there is none."""
        return self.__data.popleft() if self.__data else default


class ReplPriorityQueue(_Queue):
    """A replicated priority queue for up to ``maxsize`` comparable items (0 means no limit).

    Methods that change the data return None immediately. With ``sync=True``, they wait until the
    change is applied, and then return its result or raise its exception.
    """

    def __init__(self, maxsize: int = 0) -> None:
        super().__init__()
        self.__maxsize = maxsize
        self.__data: list[Any] = []

    def __len__(self) -> int:
        return len(self.__data)

    def full(self) -> bool:
        """Whether this node's copy has ``maxsize`` items; always False without a limit."""
        return 0 < self.__maxsize <= len(self)

    @replicated
    def put(self, item: Any) -> bool:
        """Add an item; return False if the queue is full."""
        if self.full():
            return False
        # heappush would leave an item in the heap that it cannot compare, so compare first.
        position = len(self.__data)
        while position and item < self.__data[position := (position - 1) // 2]:
            pass
        heapq.heappush(self.__data, item)
        return True

    @replicated
    def get(self, default: Any = None) -> Any:
        """Remove and return the smallest item; ``default`` if there is none."""
        return heapq.heappop(self.__data) if self.__data else default


def _checked[T](data: T, kind: type) -> T:
    if not isinstance(data, kind):
        raise TypeError(f"reset takes a {kind.__name__}, not {type(data).__name__}")
    return data


def _sort_key(item: Any) -> str:
    """Return a text for an item that does not depend on hash seeds or memory addresses."""
    if isinstance(item, set | frozenset):
        return f"{{{','.join(sorted(map(_sort_key, item)))}}}"
    if isinstance(item, tuple | list):
        return f"({','.join(map(_sort_key, item))})"
    if isinstance(item, dict):
        return _sort_key(list(item.items()))
    kind: Any = type(item)
    if kind.__repr__ is object.__repr__:
        return str(kind.__name__) + _sort_key(item.__getstate__())
    return repr(item)
