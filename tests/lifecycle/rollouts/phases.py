"""The steps of a switch last for milliseconds, so a fault would rarely meet one by chance."""

from __future__ import annotations

import threading
from collections.abc import Callable

from consensus import Node
from consensus.deployment.switch.rules import SwitchProgress, Trial

PHASES: dict[str, Callable[[SwitchProgress], bool]] = {
    "begun": lambda it: it.state.next_label is not None,
    "saved": lambda it: it.is_saved and it.label == it.state.label,
    "received": lambda it: it.label == it.state.next_label and not it.is_blocked,
    "tried": lambda it: it.trial in (Trial.PASSED, Trial.FAILED),
    "migrating": lambda it: it.state.is_migrating,
    "migrated": lambda it: it.state.is_migrating and it.levels_index > it.state.step_index,
    "finished": lambda it: not it.state.is_open,
}
"""Each phase begins when the first member has such a progress."""


class PhaseWatch:
    """Calls ``hold`` in the thread of the first member that reaches a phase after a step."""

    def __init__(self, phase: str, step_index: int, hold: Callable[[], None]) -> None:
        self._has_begun = PHASES[phase]
        self._step_index = step_index
        self._hold = hold
        self._lock = threading.Lock()
        self._is_closed = False
        self.member = ""
        """The member that has reached the phase."""

    async def attach(self, node: Node) -> None:
        """Watch a member until it stops."""
        node.group.gate.listeners.append(lambda: self._check(node))
        self._check(node)

    def close(self) -> None:
        with self._lock:
            self._is_closed = True

    def _check(self, node: Node) -> None:
        progress = node.group.switch_reports.own
        if progress.state.step_index > self._step_index and self._has_begun(progress):
            with self._lock:
                if not (self.member or self._is_closed):
                    self._hold()
                    self.member = node.engine.node_id
