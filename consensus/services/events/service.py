"""The events and their named consumers as a service."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any
from weakref import WeakValueDictionary

from consensus.machines.router import Router
from consensus.problems import Problem
from consensus.services.events.consumers import CONSUMERS
from consensus.services.events.history import EventHistory
from consensus.services.service import Service
from consensus.services.snapshots import EVENTS
from consensus.statemachine import GroupTime
from consensus.types import Entry


class EventService(Service):
    """Keeps the ``EventHistory`` in snapshots, and applies the commands of consumers to it."""

    section = EVENTS
    omits_empty_section = False
    commands = CONSUMERS
    state: EventHistory

    def __init__(self, router: Router, time: GroupTime) -> None:
        self._router = router
        self._time = time
        self.replace_state(self.new_state())
        self.standbys = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        """By machine and consumer. Only the standby that holds the lock checks the consumer."""

    def new_state(self) -> EventHistory:
        return EventHistory(self._router)

    def replace_state(self, state: EventHistory) -> None:
        """Set the time here, because the compatibility check also creates histories."""
        self.state, state.time = state, self._time

    def apply(self, entry: Entry) -> Any:
        return self.state.apply(entry, self._time.group_id)

    def problems(self) -> Iterable[Problem]:
        return self.state.problems()

    def depends_on_clock(self) -> bool:
        return any(map(self.state.consumers, self._router.adapters))

    def postpone(self, by_ms: int) -> None:
        self.state.postpone(by_ms)
