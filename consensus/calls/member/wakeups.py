"""Applies the rules of ``consensus.calls.wakeups`` to the watches of a member."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator
from functools import partial
from typing import Any, Final, NamedTuple

import attrs

from consensus.calls.wakeups import BY_KEY, SignalKey, listeners
from consensus.errors import ConsensusError, InvalidCommand
from consensus.machines.machine_set import MachineSet
from consensus.machines.signatures.encoding import decode_call
from consensus.member.node import Node

CLAIM_S: Final = 1.0
"""Seconds that an answered watcher has to claim its item before further watchers are answered."""


class WakeupRule(NamedTuple):
    """``SIGNALLED``, ``BY_KEY`` or ``IN_LINE``, and the key of the query's signals."""

    kind: str
    key: SignalKey


def rule_of(node: Node, name: str, request: bytes) -> WakeupRule | None:
    """Return the rule that a machine declares for a query."""
    machine: Any = node.machine
    if isinstance(machine, MachineSet):
        machine = machine.machines.get(name or machine.router.default())
    if rules := getattr(type(machine), "_raftyard_wakeups", None):
        with contextlib.suppress(InvalidCommand, KeyError):
            call = decode_call(request)
            kind, names = rules[call.method]
            arguments = [call.arguments[each] for each in names]
            is_inherited = "_raftyard_wakeups" not in vars(type(machine))
            if kind == BY_KEY and (is_inherited or any(type(it) is not str for it in arguments)):
                return None
            return WakeupRule(kind, (id(machine), tuple(map(str, arguments))))
    return None


class Signals:
    """The signalled watches of one member."""

    def __init__(self) -> None:
        self._machines: dict[tuple[Node, str], tuple[set[asyncio.Event], asyncio.Task[None]]] = {}

    @contextlib.contextmanager
    def listen(self, node: Node, name: str, key: SignalKey) -> Iterator[asyncio.Event]:
        """Return an event that a signal, a replaced state and the end of the node set."""
        if (node, name) not in self._machines:
            events: set[asyncio.Event] = set()
            index = node.group.machine.applied_index
            task = asyncio.create_task(_wake_all(node, name, events, index))
            self._machines[node, name] = events, task
        events, task = self._machines[node, name]
        events.add(woken := asyncio.Event())
        wake = partial(asyncio.get_running_loop().call_soon_threadsafe, woken.set)
        listeners.setdefault(key, set()).add(wake)
        try:
            yield woken
        finally:
            events.remove(woken)
            listeners[key].remove(wake)
            if not listeners[key]:
                del listeners[key]
            if not events:
                del self._machines[node, name]
                task.cancel()


async def _wake_all(node: Node, name: str, events: set[asyncio.Event], index: int) -> None:
    """Set the events after each change that no command has made."""
    is_running = True
    while is_running:
        try:
            before, index = index, await node.group.wait_changed(name, index)
            if node.group.machine.restored_index <= before:
                continue
        except ConsensusError:
            is_running = False
        for woken in events:
            woken.set()


@attrs.define
class Line:
    """The watches of one machine that wait for an item. The first one holds ``turn``."""

    turn: asyncio.Lock = attrs.Factory(asyncio.Lock)
    _claims: int = 0
    _answered: int = 0
    """Watches that were answered, and whose claim has not arrived."""
    _per_item: int = 1
    """Doubles while answered watchers do not claim, so that many paused ones cost few seconds."""
    _ends_s: float = 0.0

    def admits(self, claims: int, free: int) -> bool:
        """Return whether the first watch is answered now, after this result of its query."""
        if claims != self._claims or not free:
            self._answered = max(self._answered - abs(claims - self._claims), 0) if free else 0
            self._claims, self._per_item = claims, 1
        if self._answered and not self.left_s():
            self._answered, self._per_item = 0, self._per_item * 2
        if self._answered >= free * self._per_item:
            return False
        self._answered, self._ends_s = self._answered + 1, time.monotonic() + CLAIM_S
        return True

    def left_s(self) -> float | None:
        """Return the time that the answered watchers have left; None if there are none."""
        return max(self._ends_s - time.monotonic(), 0) if self._answered else None
