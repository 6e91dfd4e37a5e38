"""Keeps a learner from being the only member that has applied a command (invariant 10).

A switch needs a voter with every applied command, to hand its state to the new program. A learner
never leads, so it cannot send its state, and a command that it has applied cannot be dropped. The
voters could then continue only with the old program.

A voter's commands need no filter: a voter proposes only while it serves, and a clean shutdown waits
for its proposals. So a leader that stops, or has a new program, does not interrupt other voters.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from typing import Final

from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import LOGGED_STEPS
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.node.layer import VOTE_PREFIX
from consensus.node.parts import NodeParts
from consensus.services.service import Service

DRAIN_S: Final = 1.0

_ENDS_PAUSE: Final = (VOTE_PREFIX, *LOGGED_STEPS)
"""Failure votes and steps of a switch. A paused leader accepts them, as they can end its pause."""


class LearnerCommands(Service):
    """Makes a voter apply each command that it accepts from a learner."""

    def __init__(self, parts: NodeParts, gate: ProgramGate, reports: SwitchReports) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._reports = reports

    def start(self) -> None:
        if self._gate.is_enforced:
            self._engine.transfer_control.control_learners(self._accepts)

    def _accepts(self, commands: Iterable[bytes]) -> bool:
        """Return whether this leader may append the commands that a learner has forwarded.

        It may if it will apply them itself: it has the group's label, is not blocked, and is not
        stopping. Failure votes and the steps of a switch are always accepted, because paused
        members wait for them.
        """
        is_stopping = not self._parts.state.is_running
        if rules.accepts_learner_commands(self._reports.own, is_stopping=is_stopping):
            return True
        return all(command.startswith(_ENDS_PAUSE) for command in commands)

    async def drain(self) -> None:
        """Let a voter that is stopping apply the commands in its log before it saves its state.

        The wait is limited, because they are not committed if the other voters have stopped.
        """
        status = self._engine.status()
        learners = [member.id for member in status.members if member.learner]
        if not (self._gate.is_enforced and learners) or status.node_id in learners:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self._engine.scaled_timeout_s(DRAIN_S)):
                await self._engine.transfer_control.wait_log_delivered()
