"""Handles the requests to begin or abort a switch.

Any member accepts a request, even a blocked one, and forwards it to the leader. The leader logs the
*step* Begin, which pauses commands, or Abort, which cancels a Begin. After the step Migrate, the
group has the new label, and can no longer abort. Requests come from an operator, or are *automatic*
in a rollout.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final, NoReturn

from consensus.deployment.switch import messages, rules
from consensus.deployment.switch.coordinator import Coordinator
from consensus.deployment.switch.drops import Drops
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Action, SwitchState
from consensus.errors import (
    ConsensusError,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
    SwitchRefused,
    Unsupported,
)
from consensus.machines.fixes import how_to_deploy_fix
from consensus.machines.labels import check_label
from consensus.node.parts import NodeParts
from consensus.services.service import LeaderRequest, Service

REQUEST: Final = LeaderRequest(b"\xffRYs")
ASK_TIMEOUT_S: Final = 2.0
ABORT_TIMEOUT_S: Final = 5.0
POLL_S: Final = 0.02


class SwitchRequests(Service):
    """Sends the requests of this member's operator, and answers all requests while it leads.

    Every request is safe to retry. Requests are allowed even if the members' states have diverged,
    because the fix for that is deployed with a switch.
    """

    request = REQUEST

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        coordinator: Coordinator,
        drops: Drops,
    ) -> None:
        self._parts = parts
        self._engine = parts.engine
        self._gate = gate
        self._reports = reports
        self._coordinator = coordinator
        self._drops = drops

    async def begin(self, label: str, timeout_s: float) -> int:
        """Begin a switch, wait for the voters to save their state, and return Begin's index."""
        check_label(label)
        ends_s = time.monotonic() + timeout_s
        await self._ask("check", label, ends_s)
        try:
            index: int = await self._ask("begin", label, ends_s)
        except ReadFailed as error:
            await self._withdraw(label, error)
        try:
            while voters := await self._ask("unsaved", label, ends_s):
                if time.monotonic() >= ends_s:
                    raise SwitchRefused(messages.not_saved(voters, timeout_s))
                await asyncio.sleep(POLL_S)
        except (SwitchRefused, ReadFailed) as error:
            await self._withdraw(label, error)
        return index

    async def _withdraw(self, label: str, cause: ConsensusError) -> NoReturn:
        """Abort the switch to ``label``, whose start has failed with ``cause``, and raise an error.

        Raises:
            SwitchRefused: the leader has handled the request to abort.
            OutcomeUnknown: the leader has not confirmed it in time, so commands may still be
                paused.
        """
        try:
            await self._ask("withdraw", label, time.monotonic() + ABORT_TIMEOUT_S)
        except ReadFailed:
            raise OutcomeUnknown(
                f"{cause}. If the status shows a switch, run `raftyard switch --abort`"
            ) from None
        raise SwitchRefused(f"the switch was aborted: {cause}") from None

    async def abort(self, timeout_s: float) -> str:
        """Abort the open switch, if there is one, and return the group's label."""
        return str(await self._ask("abort", "", time.monotonic() + timeout_s))

    async def begin_automatically(self, label: str, after: int) -> None:
        """Ask once for an automatic Begin. It has no effect unless the last step is at ``after``.

        The reports show the outcome.

        Raises:
            ConsensusError: the leader has refused, or cannot decide yet.
        """
        await self._ask("begin automatically", label, 0, after)

    async def abort_automatically(self, begun: SwitchState) -> None:
        """Ask once for the Abort of an automatic Begin; see ``begin_automatically``."""
        await self._ask("abort automatically", begun.next_label or "", 0, begun.step_index)

    async def _ask(self, action: str, label: str, ends_s: float, *after: int) -> Any:
        """Ask the leader for an ``action``, such as "begin" or "abort", and return its result.

        Args:
            label: the label to which the switch leads.
            ends_s: the ``time.monotonic`` deadline for retries. With 0, the request is sent once.
            after: for an automatic request, the index of the last step. The request has no effect
                if another step has been logged since.
        """
        if not self._gate.is_enforced:
            raise Unsupported("a switch needs the native engine, and a MethodMachine or a set")
        timeout_s = self._engine.scaled_timeout_s(ASK_TIMEOUT_S)
        while True:
            if not self._parts.state.is_running:
                raise self._parts.state.error()
            try:
                answer = await REQUEST.ask(self._engine, [action, label, *after], timeout_s)
            except (ProposalDropped, ReadFailed) as error:
                answer = {"later": str(error)}
            if "refused" in answer:
                raise SwitchRefused(answer["refused"])
            if "result" in answer:
                return answer["result"]
            if time.monotonic() >= ends_s:
                raise ReadFailed(answer["later"])
            await asyncio.sleep(POLL_S)

    # -- as the leader -------------------------------------------------------------------------

    async def answer(self, request: list[Any]) -> dict[str, Any]:
        action, label, *after = request
        if self._gate.is_blocked:  # it hands over if another member is not
            if action == "begin automatically":
                self._drops.begin(label, *after)
            return {"later": self._gate.problem().text}
        try:
            await self._parts.reads.wait(self._engine.scaled_timeout_s(ASK_TIMEOUT_S) / 2)
            if after:
                return {"result": await self._decide_automatic(action, label, *after)}
            return {"result": await self._decide(action, label)}
        except SwitchRefused as error:
            return {"refused": str(error)}
        except ConsensusError as error:
            return {"later": str(error)}

    async def _decide_automatic(self, action: str, label: str, after: int) -> int:
        state = self._gate.state.value
        if state.step_index != after:
            raise SwitchRefused("another step has followed")
        if action == "begin automatically" and label not in (state.label, state.next_label):
            self._check_way_back(label)
            await self._coordinator.propose_step(Action.BEGIN, label, is_automatic=True)
        elif action == "abort automatically" and state.is_automatic:
            await self._coordinator.propose_step(Action.ABORT, label)
        return self._gate.state.value.step_index

    async def _decide(self, action: str, label: str) -> Any:
        state = self._gate.state.value
        match action:
            case "check":
                self._check_begin(label)
            case "begin" if self._is_rollback(label):
                await self._abort()
            case "begin" if label != state.label and (
                label != state.next_label or state.is_automatic
            ):
                self._check_way_back(label)  # Migrate may have followed the check
                await self._coordinator.propose_step(Action.BEGIN, label)
            case "unsaved":
                return self._unsaved_voters(label)
            case "withdraw" if label == state.next_label:
                await self._coordinator.propose_step(Action.ABORT, label)
            case "abort":
                return await self._abort()
        return self._gate.state.value.step_index

    def _is_rollback(self, label: str) -> bool:
        """Return whether a request to switch to ``label`` amounts to an Abort.

        It does if it asks for v1 while a switch from v1 to v2 is between Begin and Migrate.
        """
        state = self._gate.state.value
        return label == state.label and state.is_open and not state.is_migrating

    def _check_way_back(self, label: str) -> None:
        """Raise ``SwitchRefused`` if a new switch back to the old ``label`` could lose values.

        Say a switch from v1 to v2 is stuck after Migrate, because a migration fails. It is too late
        to abort, so the operator requests a new switch, to v1. But the state may have changed
        already: v2 may have removed a field, or an earlier migration may have succeeded.

        Before Migrate, the members with v2 backed up v1's state, and noted whether v2 can make such
        changes. If one reports that it can, the operator must fix v2 or restore that backup.
        """
        members = self._reports.members()
        if not self._gate.state.value.is_migrating:
            return
        for name in rules.backup_holders(members):
            if members[name].backup_label == label and members[name].needs_restore:
                raise SwitchRefused(messages.has_migrated(members, self._reports.answering()).text)

    def _check_begin(self, label: str) -> None:
        if self._is_rollback(label):
            return
        if label == self._gate.state.value.label:
            raise SwitchRefused(messages.has_label(self._gate.state.value))
        self._check_way_back(label)

    def _unsaved_voters(self, label: str) -> list[str]:
        state = self._gate.state.value
        if state.label == label:  # it was a rollback, or a majority had that program before Begin
            return []
        if state.next_label != label:
            raise SwitchRefused("another request has ended or replaced it")
        members = self._reports.members()
        voters = self._reports.voters()
        for name, progress in members.items():
            if name in voters and progress.state == state and progress.error:
                fix = how_to_deploy_fix(state.label, is_automatic=self._gate.has_auto_switch)
                raise SwitchRefused(f"{name} cannot save its state: {progress.error}. {fix}")
        return rules.unsaved_voters(state, members, voters, self._engine.match_indexes() or {})

    async def _abort(self) -> str:
        before = self._gate.state.value
        if before.next_label is not None:
            await self._coordinator.propose_step(Action.ABORT, before.next_label)
        state = self._gate.state.value
        if state.next_label is not None:
            raise ProposalDropped("another switch has begun meanwhile")
        if state.label != before.label or (before.next_label is None and before.is_migrating):
            problem = messages.has_migrated(self._reports.members(), self._reports.answering())
            raise SwitchRefused(problem.text)
        return state.label
