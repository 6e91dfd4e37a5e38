"""Follows the keys whose calls have failed at a member, until that member answers them again.

An error path can leave one key unusable, as with a lock for each account, while the same method
succeeds for other keys. A repeated write could contradict the model, so only the workload's own
calls are used: a key that it no longer draws is not awaited.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import attrs

from chaos.history.format import Operation, Outcome

DRAWN_WITHIN_S: Final = 5.0
ATTEMPTS_MIN: Final = 2
"""A single call may have been sent while the member was still recovering."""


class KeyRoute(NamedTuple):
    member: str
    method: str
    key: str


@attrs.define
class _Attempts:
    """The calls of one route during a wait."""

    count: int = 0
    last_sent_s: float = -math.inf
    last_error: str = "no answer"


def _route_of(operation: Operation) -> KeyRoute:
    return KeyRoute(operation.node, operation.method, operation.key)


class FailedKeys:
    """A result or a refusal counts as an answer. Calls without a key are not followed."""

    def __init__(self) -> None:
        self._failed: set[KeyRoute] = set()
        self._awaited: dict[KeyRoute, _Attempts] = {}
        # Both are by method and key.
        self._drawn_s: dict[tuple[str, str], float] = {}
        self._ever_succeeded: set[tuple[str, str]] = set()

    def drawn(self, method: str, key: str) -> None:
        if key:
            self._drawn_s[method, key] = time.monotonic()

    def sent(self, operation: Operation) -> None:
        if attempts := self._awaited.get(_route_of(operation)):
            attempts.count += 1
            attempts.last_sent_s = time.monotonic()

    def ended(self, operation: Operation) -> None:
        route = _route_of(operation)
        if operation.outcome is Outcome.OK:
            self._ever_succeeded.add((route.method, route.key))
        if operation.outcome is Outcome.OK or operation.refused:
            self._failed.discard(route)
            self._awaited.pop(route, None)
            return
        self._failed.add(route)
        if attempts := self._awaited.get(route):
            attempts.last_error = operation.error

    def begin_wait(self, required: Iterable[tuple[str, str]]) -> None:
        """Await the failed keys of these pairs of a member and a method."""
        pairs = set(required)
        routes = [route for route in self._failed if (route.member, route.method) in pairs]
        self._awaited = {route: _Attempts() for route in sorted(routes)}

    def members_to_ask(self, method: str, key: str, interval_s: float) -> Iterator[str]:
        """Yield the members that have not got this awaited call within the interval."""
        for route, attempts in self._awaited.items():
            is_due = time.monotonic() - attempts.last_sent_s > interval_s
            if is_due and (route.method, route.key) == (method, key):
                yield route.member

    def missing(self) -> list[KeyRoute]:
        return [route for route in self._awaited if self._is_expected(route.method, route.key)]

    def end_wait(self) -> dict[KeyRoute, str]:
        """Return the last error of each route that has not recovered."""
        tried = [route for route in self.missing() if self._awaited[route].count >= ATTEMPTS_MIN]
        errors = {route: self._awaited[route].last_error for route in tried}
        self._awaited = {}
        return errors

    def _is_expected(self, method: str, key: str) -> bool:
        idle_s = time.monotonic() - self._drawn_s.get((method, key), -math.inf)
        return idle_s < DRAWN_WITHIN_S and (method, key) in self._ever_succeeded
