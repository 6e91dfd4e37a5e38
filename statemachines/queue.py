"""A replicated queue with claims that expire."""

from __future__ import annotations

import json
from bisect import bisect_left, insort
from typing import Any, Final

import attrs

from consensus import Refused, command, query
from statemachines.checks import check_integer, check_text, check_ttl_ms, check_value
from statemachines.rows import Rows
from statemachines.timed import Key, TimedMachine

ITEMS_MAX: Final = 100_000
"""Items in one queue, claimed ones included."""

ITEM_BYTES_MAX: Final = 64 * 1024
"""Largest item, in bytes of JSON."""

TOTAL_BYTES_MAX: Final = 128 * 1024 * 1024
"""All items together, in bytes of JSON."""

NUMBER_MAX: Final = 2**63


@attrs.frozen(slots=True)
class Item:
    """An item as JSON and its claim; the receipt of a free item is 0."""

    text: str
    deliveries: int = 0
    receipt: int = 0
    worker: str = ""
    visible_ms: int = 0


class Queue(TimedMachine):
    """A first-in, first-out queue of JSON values.

    ``pop`` removes an item: it is lost if the worker crashes (at most once). ``claim`` hides it
    until the worker removes it with ``ack``; if that does not happen in time, the item returns to
    its old place (at least once). Only the receipt of the latest claim is valid.

    ::

        queue = replica.replicate(Queue())
        with replica:
            queue.push(item={"resize": "cat.png"})
            claim = queue.claim(worker="w1", visibility_ms=30_000)
            ...  # do the work, then:
            queue.ack(id=claim["id"], receipt=claim["receipt"])

    Guarantees: linearizable; items are claimed in the order in which they were pushed.
    """

    def reset(self) -> None:
        super().reset()
        self._items: dict[int, Item] = {}
        self._free: list[int] = []  # ids in order
        self._last_id = 0
        self._last_receipt = 0
        self._size = 0

    @command
    def push(self, item: Any) -> dict[str, int]:
        """Append ``item``; returns its ``id`` (1, 2, 3, ...). Refused if the queue is full."""
        text = check_value("item", item, ITEM_BYTES_MAX)
        if len(self._items) >= ITEMS_MAX:
            raise Refused(f"the queue is full: it holds {ITEMS_MAX} items")
        if self._size + len(text) > TOTAL_BYTES_MAX:
            raise Refused(f"the queue is full: at most {TOTAL_BYTES_MAX} bytes")
        self._last_id += 1
        self._items[self._last_id] = Item(text)
        self._free.append(self._last_id)
        self._size += len(text)
        return {"id": self._last_id}

    @command
    def pop(self) -> dict[str, Any] | None:
        """Remove the first free item; returns its ``id`` and ``item``, or None."""
        if not self._free:
            return None
        identity = self._free[0]
        answer = {"id": identity, "item": json.loads(self._items[identity].text)}
        self._remove(identity)
        return answer

    @command
    def claim(self, worker: str, visibility_ms: int) -> dict[str, Any] | None:
        """Hide the first free item from other workers for ``visibility_ms`` milliseconds.

        Returns:
            ``id``, ``item``, ``receipt``, ``deliveries`` (how often it was claimed) and
            ``visible_ms`` (when the claim expires); or None if there is no free item.
        """
        check_text("worker", worker)
        check_ttl_ms("visibility_ms", visibility_ms)
        if not self._free:
            return None
        identity = self._free.pop(0)
        self._last_receipt += 1
        before = self._items[identity]
        item = Item(
            before.text,
            before.deliveries + 1,
            self._last_receipt,
            worker,
            self.entry.clock_ms + visibility_ms,
        )
        self._claim(identity, item)
        return {
            "id": identity,
            "item": json.loads(item.text),
            "receipt": item.receipt,
            "deliveries": item.deliveries,
            "visible_ms": item.visible_ms,
        }

    @command
    def ack(self, id: int, receipt: int) -> dict[str, int]:
        """Remove a claimed item, because its work is done. Refused if the claim has expired."""
        self._claimed(id, receipt)
        self._remove(id)
        return {"id": id}

    @command
    def release(self, id: int, receipt: int) -> dict[str, int]:
        """Return a claimed item to its place. Refused if the claim has expired."""
        self._claimed(id, receipt)
        self.deadlines.cancel(_key(id))
        self._return_item(id)
        return {"id": id}

    @command
    def extend(self, id: int, receipt: int, visibility_ms: int) -> dict[str, int]:
        """Let a claim expire ``visibility_ms`` from now. Refused if it has expired."""
        check_ttl_ms("visibility_ms", visibility_ms)
        item = self._claimed(id, receipt)
        until_ms = self.entry.clock_ms + visibility_ms
        self._claim(id, attrs.evolve(item, visible_ms=until_ms))
        return {"id": id, "visible_ms": until_ms}

    @query
    def size(self) -> dict[str, int]:
        """Return the number of ``free`` and ``claimed`` items, and their size in ``bytes``."""
        free = len(self._free)
        return {"free": free, "claimed": len(self._items) - free, "bytes": self._size}

    @query
    def peek(self) -> dict[str, Any] | None:
        """Return the ``id`` and ``item`` of the first free item, or None."""
        if not self._free:
            return None
        return {"id": self._free[0], "item": json.loads(self._items[self._free[0]].text)}

    def lapse(self, key: Key, now_ms: int) -> None:
        self._return_item(int(key[0]))

    def dump(self) -> Rows:
        return Rows.of([self._last_id, self._last_receipt], self._items)

    def load_head(self, head: Any) -> None:
        self._last_id, self._last_receipt = head

    def load_row(self, key: Any, row: Any) -> None:
        item = Item(*row)
        self._size += len(item.text)
        if item.receipt:
            self._claim(key, item)
        else:
            self._items[key] = item
            self._free.append(key)

    def _claimed(self, identity: Any, receipt: Any) -> Item:
        check_integer("id", identity, 1, NUMBER_MAX)
        check_integer("receipt", receipt, 1, NUMBER_MAX)
        item = self._items.get(identity)
        if item is None or item.receipt != receipt:
            raise Refused(
                f"receipt {receipt} is not good for item {identity}: "
                "the claim has ended, or the item is gone"
            )
        return item

    def _claim(self, identity: int, item: Item) -> None:
        self._items[identity] = item
        self.deadlines.set(_key(identity), item.visible_ms)

    def _return_item(self, identity: int) -> None:
        before = self._items[identity]
        self._items[identity] = Item(before.text, before.deliveries)
        insort(self._free, identity)

    def _remove(self, identity: int) -> None:
        item = self._items.pop(identity)
        self._size -= len(item.text)
        self.deadlines.cancel(_key(identity))
        if not item.receipt:
            del self._free[bisect_left(self._free, identity)]


def _key(identity: int) -> Key:
    return (f"{identity:020d}",)  # equal deadlines are ordered by key
