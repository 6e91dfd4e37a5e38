"""Moves the leader's state to the members that have another label."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final, NamedTuple

from consensus.group.program.switch import rules
from consensus.group.program.switch.gate import ProgramGate
from consensus.group.reports.exchange import Exchange
from consensus.group.service import Service
from consensus.node.parts import NodeParts

STALL_S: Final = 120.0
"""A receiver that makes no progress for so long is given up."""


class _Advance(NamedTuple):
    """The most ``handover_bytes`` that a receiver has reported for a Begin, and when."""

    begin_index: int
    handover_bytes: int
    seen_s: float


class Handover(Service):
    """One member's part in handovers. ``needs_log`` returns whether its state is unfit for one."""

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        exchange: Exchange,
        *,
        needs_log: Callable[[], bool],
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._exchange = exchange
        self._needs_log = needs_log
        self._advances: dict[str, _Advance] = {}

    def start(self) -> None:
        if self._gate.is_enforced:
            self._exchange.listeners.append(self._report)

    def _report(self) -> None:
        """Update this member's report. A leader does so before it answers another report."""
        self._gate.note(
            needs_log=self._gate.is_current and self._needs_log(),
            answering=sorted(self._engine._answering_members()),
        )

    def stalled_receivers(self) -> list[str]:
        """Return the voters that lack the state of Begin, and have long made no progress.

        A receiver that is down counts, and one that starts again must first get further.
        """
        members = self._gate.members()
        state = rules.latest_state(members)
        now_s = time.monotonic()
        stalled = []
        for name in sorted(members.keys() & self._gate.voters()):
            progress = members[name]
            if progress.label != state.next_label or progress.has_reached(state):
                continue
            advance = _Advance(state.step_index, progress.handover_bytes, now_s)
            last = self._advances.setdefault(name, advance)
            if (
                advance.begin_index > last.begin_index
                or advance.handover_bytes > last.handover_bytes
            ):
                self._advances[name] = advance
            elif now_s > last.seen_s + STALL_S:
                stalled.append(name)
        return stalled
