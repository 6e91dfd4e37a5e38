"""A replicated map for configuration and other small data."""

from __future__ import annotations

import json
from bisect import bisect_left, bisect_right
from typing import Any, ClassVar, Final

import attrs

from consensus import Refused, command, query
from consensus.calls.wakeups import BY_KEY, signal
from statemachines.checks import check_integer, check_text, check_value
from statemachines.rows import Rows, RowsMachine

KEYS_MAX: Final = 100_000
"""Keys in one map."""

KEY_BYTES_MAX: Final = 1024
"""Longest key, in bytes of UTF-8."""

VALUE_BYTES_MAX: Final = 64 * 1024
"""Largest value, in bytes of JSON."""

TOTAL_BYTES_MAX: Final = 128 * 1024 * 1024
"""All keys and values together, in bytes."""

PAGE_MAX: Final = 1_000
"""Most items in one result of ``items``."""


@attrs.frozen(slots=True)
class Item:
    """A value as JSON, and the version of the map when it was put."""

    text: str
    version: int


def _size(key: str, item: Item) -> int:
    return len(key.encode()) + len(item.text)


class Map(RowsMachine):
    """A sorted map of JSON values with compare-and-set.

    ::

        config = replica.replicate(Map())
        with replica:
            config.put(key="db/host", value="10.0.0.1")
            found = config.get(key="db/host")
            config.compare_and_set(key="db/host", version=found["version"], value="10.0.0.2")
            config.items(prefix="db/")

    Guarantees: all operations are linearizable, and keys are sorted by code point. Version numbers
    come from one counter for the whole map and are never reused, even if a key is deleted and
    created again. An unchanged version therefore means that nothing has changed, and
    ``compare_and_set`` succeeds only in that case.
    """

    _raftyard_wakeups: ClassVar = {"get": (BY_KEY, ("key",))}

    def reset(self) -> None:
        self._items: dict[str, Item] = {}
        self._keys: list[str] = []
        self._version = 0
        self._size = 0

    @command
    def put(self, key: str, value: Any) -> dict[str, Any]:
        """Set ``key`` to ``value``, and return the new ``version``.

        Raises ``Refused`` if the map is full.
        """
        self._put(key, value)
        return {"version": self._version}

    @command
    def compare_and_set(self, key: str, version: int, value: Any) -> dict[str, Any]:
        """Set ``key`` only if its version is still ``version``.

        Pass version 0 to set the key only if it does not exist.

        Returns:
            A dictionary with ``succeeded`` and the key's current ``version``, which is 0 if the key
            does not exist.
        """
        check_text("key", key, KEY_BYTES_MAX)
        check_integer("version", version, 0, 2**63)
        present = self._version_of(key)
        if present != version:
            return {"succeeded": False, "version": present}
        self._put(key, value)
        return {"succeeded": True, "version": self._version}

    @command
    def delete(self, key: str, version: int | None = None) -> dict[str, Any]:
        """Delete ``key``. If you pass ``version``, delete it only if it has that version.

        Returns:
            A dictionary with ``deleted`` and the map's current ``version``.
        """
        check_text("key", key, KEY_BYTES_MAX)
        if version is not None:
            check_integer("version", version, 1, 2**63)
        item = self._items.get(key)
        deleted = item is not None and version in (None, item.version)
        if item is not None and deleted:
            del self._items[key]
            del self._keys[bisect_left(self._keys, key)]
            self._size -= _size(key, item)
            self._version += 1
            signal(self, key)
        return {"deleted": deleted, "version": self._version}

    @query
    def get(self, key: str) -> dict[str, Any] | None:
        """Return the ``key``, its ``value`` and its ``version``, or None for a missing key.

        A watch of this query costs nothing when other keys change, unless you subclass ``Map``.
        """
        check_text("key", key, KEY_BYTES_MAX)
        return self._row(key) if key in self._items else None

    @query
    def items(self, prefix: str = "", after: str = "", limit: int = PAGE_MAX) -> dict[str, Any]:
        """Return the items whose keys begin with ``prefix``, in order.

        The result includes the version of the whole map. A watch of this query therefore yields a
        result whenever any key changes, even one with another prefix.

        Args:
            prefix: the key prefix. An empty prefix selects all items.
            after: for pagination, the last key of the previous result.
            limit: the maximum number of items to return, up to ``PAGE_MAX``.

        Returns:
            A dictionary with the ``items``, the map's ``version``, and ``more``, which says whether
            more items follow.
        """
        for what, text in (("prefix", prefix), ("after", after)):
            if text != "":
                check_text(what, text, KEY_BYTES_MAX)
        check_integer("limit", limit, 1, PAGE_MAX)
        start = bisect_left(self._keys, prefix)
        if after:
            start = max(start, bisect_right(self._keys, after))
        page = self._keys[start : start + limit + 1]
        found = [key for key in page if key.startswith(prefix)]
        return {
            "items": [self._row(key) for key in found[:limit]],
            "more": len(found) > limit,
            "version": self._version,
        }

    @query
    def size(self) -> dict[str, int]:
        """Return the number of ``keys``, their size in ``bytes``, and the map's ``version``."""
        return {"keys": len(self._items), "bytes": self._size, "version": self._version}

    def dump(self) -> Rows:
        return Rows(self._version, dict(self._items), list(self._keys))

    def load_head(self, head: Any) -> None:
        self._version = head

    def load_row(self, key: Any, row: Any) -> None:
        self._items[key] = Item(*row)
        self._keys.append(key)
        self._size += _size(key, self._items[key])

    def _version_of(self, key: str) -> int:
        item = self._items.get(key)
        return item.version if item else 0

    def _row(self, key: str) -> dict[str, Any]:
        item = self._items[key]
        return {"key": key, "value": json.loads(item.text), "version": item.version}

    def _put(self, key: str, value: Any) -> None:
        check_text("key", key, KEY_BYTES_MAX)
        item = Item(check_value("value", value, VALUE_BYTES_MAX), self._version + 1)
        before = self._items.get(key)
        if before is None and len(self._items) >= KEYS_MAX:
            raise Refused(f"the map is full: it holds {KEYS_MAX} keys; delete some first")
        total = self._size + _size(key, item) - (_size(key, before) if before else 0)
        if total > TOTAL_BYTES_MAX:
            raise Refused(f"the map is full: at most {TOTAL_BYTES_MAX} bytes; delete some first")
        if before is None:
            self._keys.insert(bisect_left(self._keys, key), key)
        self._size = total
        self._version = item.version
        self._items[key] = item
        signal(self, key)
