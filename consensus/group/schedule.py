"""The replicated time of a group: its timers, the offset of its dates, and its identity.

The leader changes it with calls of the machine ``$time``, which the group applies itself:

- ``run(machine, timer)`` runs the timer with that number, if it is pending and due.
- ``set_offset(offset_ms, back)`` sets the difference between ``context.now()`` and
  ``Entry.clock_ms``. Without ``back`` the offset only grows.
- ``resume(from_ms, offset_ms, group_id)`` is the entry at which ``Entry.clock_ms`` jumps from
  ``from_ms`` to its own timestamp. Durations do not count that time.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from consensus.group.snapshots import LINE_ITEMS, LinesSnapshot, read_lines
from consensus.machines.calls import encode_call
from consensus.machines.router import Router, prefix_of
from consensus.machines.timers import Timer, Timers
from consensus.statemachine import GroupTime, StateSnapshot, Steps

TIME: Final = "$time"
"""The name of that machine, and of its section in snapshots."""


def encode_command(method: str, **arguments: Any) -> bytes:
    """Return a call of ``$time`` as it is logged."""
    return prefix_of(TIME) + encode_call(method, arguments, checked=True)


class Schedule:
    """The timers of all machines. It is false while a snapshot does not need it."""

    def __init__(self, router: Router, time: GroupTime) -> None:
        self._router = router
        self.time = time
        self.timers: dict[str, Timers] = {}

    def __bool__(self) -> bool:
        return bool(self.timers or self.time.offset_ms or self.time.group_id)

    def change(self, machine: str, text: str) -> None:
        """Apply a change that a command of ``machine`` has made."""
        if machine not in self.timers:
            self.timers[machine] = Timers()
        self.timers[machine].change(text)

    def current_name(self, machine: str) -> str:
        """Return the name of a machine that may have been the only one; "" if it is skipped."""
        router = self._router
        if machine in router.adapters:
            return machine
        if machine == router.former_name:
            return router.default()
        names = (name for name, each in router.adapters.items() if each.default_name == machine)
        return "" if machine in router.skipped else next(names, "")

    def next_ms(self) -> int | None:
        """Return the ``Entry.clock_ms`` at which the first timer is due."""
        offset_ms = self.time.offset_ms
        times = (ms for each in self.timers.values() for ms, _ in each.earliest(offset_ms))
        return min(times, default=None)

    def due_commands(self, clock_ms: int, limit: int) -> list[bytes]:
        """Return the commands that run the first timers that are due."""
        if (next_ms := self.next_ms()) is None or next_ms > clock_ms:
            return []
        due = sorted(
            (due_ms, name, number)
            for name, timers in self.timers.items()
            for due_ms, number in timers.earliest(self.time.offset_ms, limit)
            if due_ms <= clock_ms
        )
        return [encode_command("run", machine=name, timer=each) for _, name, each in due[:limit]]

    def set_offset(self, clock_ms: int, offset_ms: int, back: bool) -> None:
        """Apply ``set_offset`` at an entry with this timestamp."""
        if back and offset_ms < self.time.offset_ms:
            self.time.offset_ms = offset_ms
            for timers in self.timers.values():
                timers.date_set_back(clock_ms + offset_ms)
        self.time.offset_ms = max(self.time.offset_ms, offset_ms)

    def resume(self, clock_ms: int, from_ms: int, offset_ms: int, group_id: str) -> None:
        """Apply ``resume`` at an entry with this timestamp."""
        self.time.offset_ms, self.time.group_id = offset_ms, group_id
        for timers in self.timers.values():
            timers.postpone(clock_ms - from_ms)

    def snapshot(self) -> StateSnapshot:
        """Return a frozen copy for ``load_steps``."""
        head = {"offset_ms": self.time.offset_ms, "group_id": self.time.group_id}
        copies = [(name, each.changes, each.pending.copy()) for name, each in self.timers.items()]

        def lines() -> Iterator[Any]:
            yield "", head
            for name, changes, pending in sorted(copies):
                numbers = list(pending)
                for first in range(0, len(numbers) or 1, LINE_ITEMS):
                    part = numbers[first : first + LINE_ITEMS]
                    yield name, changes, *([each, *pending[each]] for each in part)

        return LinesSnapshot(lines)

    def load_steps(self, chunks: Iterable[bytes]) -> Steps[None]:
        """Fill a new schedule from a snapshot."""
        return read_lines(chunks, self._load)

    def _load(self, machine: str, head: Any, *rows: list[Any]) -> None:
        if not machine:
            self.time.offset_ms, self.time.group_id = head["offset_ms"], head["group_id"]
        elif name := self.current_name(machine):
            timers = self.timers.setdefault(name, Timers(head))
            for number, *fields in rows:
                timers.add(number, Timer(*fields))

    def replace(self, loaded: Schedule) -> None:
        """Take the state of another schedule. The machines keep their reference to ``time``."""
        self.timers = loaded.timers
        self.time.offset_ms, self.time.group_id = loaded.time.offset_ms, loaded.time.group_id
