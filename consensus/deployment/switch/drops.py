"""Lets a switch drop logged commands that no member has applied (invariant 8).

If all members shut down together, the log can end with commands that are in nobody's saved state.
Only the old program could run them, so members with the new program are *blocked* before them. No
caller has seen their results, so the Begin step of the switch may drop them.

A member could still restart with the old program and apply them first. So each member stores a
*promise* to apply nothing further until the log has a decision: either that Begin, or the step
Keep, which a member with the old program proposes. See ``docs/project/DEPLOYMENT_PROTOCOL.md``.
"""

from __future__ import annotations

import contextlib
from functools import partial

from consensus.deployment.switch import rules
from consensus.deployment.switch.entries import encode_step
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.promises import FILE, Promise
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Action, Members, SwitchProgress, SwitchStep
from consensus.errors import ConsensusError
from consensus.node.parts import NodeParts
from consensus.runtime.concurrency.steps import wait_steps
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.runtime.logs import get_logger
from consensus.services.failures.resolver import Resolver
from consensus.services.reports.exchange import Exchange
from consensus.services.service import Service

log = get_logger("consensus.member.switch.drops")


class Drops(Service):
    """Makes this member's promises, and proposes the deciding step.

    ``resolver`` pauses a blocked member, and knows the last command that it may have applied.
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        exchange: Exchange,
        resolver: Resolver,
        tasks: TaskSupervisor,
    ) -> None:
        self._parts = parts
        self._gate = gate
        self._reports = reports
        self._promises = gate.promises
        self._exchange = exchange
        self._resolver = resolver
        self._tasks = tasks

    def start(self) -> None:
        if self._gate.is_enforced:
            self._exchange.listeners.append(self._follow)

    def members(self) -> Members:
        """Return the progress of all members that may have applied the end of the log.

        This includes members that were removed after the newest state. A member that has not
        reported gets an empty progress, which forbids dropping.
        """
        known = self._reports.members()
        indexes = [progress.state_index for progress in known.values()]
        index = max(indexes) or self._parts.applier.applied.index
        names = self._parts.engine.members_since(index)
        return {name: known.get(name, SwitchProgress()) for name in names}

    def begin(self, label: str, after: int) -> None:
        """Promise, and propose a Begin that drops commands once all members have promised.

        It does nothing unless the reports allow the drop, and the last step is at index ``after``.
        """
        members = self.members()
        index = rules.droppable_after(label, members, self._reports.voters())
        state = rules.latest_state(members)
        if not index or state.step_index != after or state.label == label:
            return
        self._promise()
        self._follow()
        if rules.have_promised(self.members()):
            self._propose(
                SwitchStep(Action.BEGIN, label, after, is_automatic=True, drops_after=index)
            )

    def _follow(self) -> None:
        """React to the members' latest reports.

        If another member has made a promise, make one too. While a promise awaits its decision,
        propose Keep if this member has the old program, and otherwise report the promise. Resume
        applying entries if this member is blocked and the decision now lets it continue.
        """
        gate = self._gate
        members = self._reports.members()
        step_index = rules.latest_state(members).step_index
        if any(progress.promise == step_index for progress in members.values()):
            self._promise()
        reported = None
        for promise in self._promises.undecided(gate.state.value):
            if promise.label != gate.label:
                reported = promise.step_index
            else:  # even if it is not blocked, because it cannot save its state until then
                self._propose(SwitchStep(Action.KEEP, promise.label, promise.step_index))
        if self._reports.note_promise(self._applied_max(), reported):
            self._exchange.request()
        if self._resolver.is_blocked and gate.can_continue():
            self._tasks.run_once("continue", self._continue)

    def _applied_max(self) -> int | None:
        """Return the highest command index that this blocked member may ever have applied.

        If it saved its state at 100, but applied up to 120 before a restart, those commands count
        too. Returns None if that is unknown: a member with an empty state, for example, may have
        applied commands and then lost its disk.
        """
        applied_index = self._parts.applier.applied.index
        if not applied_index:
            return None
        if self._gate.is_blocked_with_state and not self._resolver.is_blocked:  # behind the log
            return self._resolver.applied_max_at_startup(applied_index)
        return self._resolver.applied_max

    def _promise(self) -> None:
        state = self._reports.latest_state()
        applied_max = self._applied_max()
        if applied_max is None:
            return
        try:
            # This rare write blocks, so that the member applies nothing meanwhile.
            self._promises.add(
                Promise(state.step_index, applied_max, state.label), self._gate.loaded
            )
        except OSError as error:
            log.warning(f"cannot write {FILE.name}", error=repr(error))

    def _propose(self, step: SwitchStep) -> None:
        self._tasks.run_once(f"propose {step.action}", partial(self._send, step))

    async def _send(self, step: SwitchStep) -> None:
        with contextlib.suppress(ConsensusError):  # also if this member cannot pass the step
            await self._parts.proposals.propose_vote(encode_step(step))

    async def _continue(self) -> None:
        await wait_steps(self._resolver.unblock_steps())
