"""Owners that wait for a lock or for permits, and the rule by which dead ones are removed.

A waiter sends nothing while it waits, so the machine cannot tell whether it is alive. A waiter with
``answer_ms`` promises to repeat its request within that time in two cases: after it was granted,
and after any grant of its lock or semaphore has expired. All dead waiters miss the second deadline
together. They therefore delay the living by twice ``answer_ms`` at most, however many they are.
"""

from __future__ import annotations

from typing import Any

import attrs


@attrs.frozen(slots=True)
class Waiter:
    """An owner that waits until ``gives_up_ms``. ``data`` is what its grant will have."""

    owner: str
    gives_up_ms: int
    ttl_ms: int
    data: Any

    def grant_ends_ms(self, now_ms: int) -> int:
        """Return when a grant from ``now_ms`` expires unless the owner renews it."""
        return now_ms + self.ttl_ms

    def asked_to_answer(self, now_ms: int) -> Waiter:
        """Return this waiter after a grant has expired, which asks each waiter to answer."""
        return self

    def postponed(self, by_ms: int) -> Waiter:
        """Return this waiter after a jump of the clock."""
        return attrs.evolve(self, gives_up_ms=self.gives_up_ms + by_ms)

    def must_answer(self) -> bool:
        """Return whether the owner must repeat its request to keep its place."""
        return False


@attrs.frozen(slots=True)
class AnsweringWaiter(Waiter):
    """A waiter with ``answer_ms``. It is a class of its own, so that other rows keep their form."""

    answer_ms: int
    is_called: bool = False

    def grant_ends_ms(self, now_ms: int) -> int:
        return self.gives_up_ms if self.is_called else now_ms + self.answer_ms

    def asked_to_answer(self, now_ms: int) -> Waiter:
        if self.is_called:
            return self
        gives_up_ms = min(self.gives_up_ms, now_ms + self.answer_ms)
        return attrs.evolve(self, gives_up_ms=gives_up_ms, is_called=True)

    def must_answer(self) -> bool:
        return self.is_called


def new_waiter(owner: str, gives_up_ms: int, ttl_ms: int, data: Any, answer_ms: int) -> Waiter:
    """Return a waiter; with an ``answer_ms`` of 0 it promises nothing."""
    if answer_ms:
        return AnsweringWaiter(owner, gives_up_ms, ttl_ms, data, answer_ms)
    return Waiter(owner, gives_up_ms, ttl_ms, data)


def load_waiter(row: list[Any]) -> Waiter:
    """Return the waiter for its fields in a snapshot."""
    return Waiter(*row) if len(row) == len(attrs.fields(Waiter)) else AnsweringWaiter(*row)
