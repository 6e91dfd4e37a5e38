"""Chooses the problem that the status shows while a member does not accept commands.

A member is *settled*, and accepts commands, if it has the group's label, is not blocked before a
log entry, and no switch is under way. A switch ends with the log entry Finish. Its *trial* is a dry
run of the migrations. ``messages`` has the wording.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from consensus.deployment.switch import messages
from consensus.deployment.switch.entries import steps_in
from consensus.deployment.switch.gate import ProgramGate
from consensus.deployment.switch.reports import SwitchReports
from consensus.deployment.switch.rules import Action, Trial
from consensus.node.parts import NodeParts
from consensus.problems import Code, Problem
from consensus.services.service import Service


class SwitchAdvisor(Service):
    """Explains why a member takes no commands, and what an operator can do. It changes nothing.

    Args:
        specific_problem: returns the problem of a stalled leader or of a rollout, if there is one.
    """

    def __init__(
        self,
        parts: NodeParts,
        gate: ProgramGate,
        reports: SwitchReports,
        specific_problem: Callable[[], Problem | None],
    ) -> None:
        self._parts = parts
        self._gate = gate
        self._reports = reports
        self._specific_problem = specific_problem

    def problems(self) -> Iterable[Problem]:
        gate = self._gate
        if gate.is_settled or gate.is_founding:
            return
        if gate.trial is Trial.FAILED:
            yield self.trial_failure()
        elif gate.trial is Trial.OMITTED and gate.trials.cause:
            yield messages.trial_omitted(gate.trials.cause)
        if not (gate.is_blocked and self._parts.applier.paused.is_set()):  # the pause reports it
            yield self.problem()

    def problem(self) -> Problem:
        """Return why a member that is not settled takes no commands."""
        problem = self._specific_problem()
        if problem is None and not self._gate.is_founding:
            problem = self._switch_problem()
        text = "this member waits for a majority of the voters, and for the label of its group"
        return problem or Problem(Code.SWITCH_OPEN, text)

    def trial_failure(self) -> Problem:
        cause = self._gate.trials.rejection or self._gate.trials.cause
        return messages.trial_failed(cause, self._reports.members(), self._reports.answering())

    def _switch_problem(self) -> Problem | None:
        gate = self._gate
        engine = self._parts.engine
        is_running = self._parts.state.is_running
        leads = is_running and engine.status().leader == engine.node_id
        members = self._reports.members()
        view = messages.Standpoint(
            engine.node_id,
            self._reports.voters() if is_running else [],
            self._reports.heard_by_leader(members) if is_running else (),
            leads=leads,
            has_auto_switch=gate.has_auto_switch,
            has_default_label=bool(gate.default_label),
            has_failed=gate.trials.has_failed,
            lacks_finish=leads and gate.is_blocked and self._log_lacks_finish(),
            earlier_labels=self._reports.earlier_labels(),
        )
        return messages.problem(members, view)

    def _log_lacks_finish(self) -> bool:
        """Return whether this member has a backup that is still known to hold every command.

        Say it wrote the backup during a switch, while commands were paused, and then became
        blocked. The others may have finished the switch and run further commands since. So this is
        True only if the member can see the end of its log, and no unapplied entry is a Finish.
        """
        applier = self._parts.applier
        if not self._reports.own.backup_path:
            return False
        if applier.delivered_index < self._parts.engine.status().log_index:
            return False
        return not any(step.action is Action.FINISH for _, step in steps_in(applier.unapplied()))
