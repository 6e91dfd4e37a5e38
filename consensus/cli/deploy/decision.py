"""What a manual switch does next. These functions only compute, and do no I/O.

It aborts only while a majority runs the old program. Otherwise the switch stays open, so that
either the old or a corrected program can follow. ``_fails_at_down_voter`` is the exception.

A *third label* is neither the old nor the next one. A member that the deploy command has started
with a third label never becomes ready, so the command would wait for it. But a failed release also
leaves a member with a third label, and its supervisor may restart that member at any time. So a
third label counts only if its member has started during the deployment; see ``third_labels``.
"""

from __future__ import annotations

import enum
import math
from collections.abc import Iterable
from typing import Final, NamedTuple

from consensus.deployment.switch.messages import program
from consensus.problems import Code, Problem
from consensus.problems.codes import COMMANDS_WAIT_CODES
from consensus.quorum import is_quorum
from consensus.report import GroupReport, MemberDetails

QUIET_S: Final = 10.0
"""If commands wait longer, the reasons are printed."""
TRIAL_GRACE_S: Final = 10.0
"""When all trials so far have failed, a further member has this time to begin its trial."""
START_GRACE_S: Final = 30.0
"""After a failed deploy command, the members have this time to form a majority."""

STILL_OPEN: Final = "Commands may be waiting. `raftyard status` says how to continue"
_MIGRATION_FAILED: Final = "a migration has failed"


class Goal(NamedTuple):
    """The label to deploy, the time limit after the deploy command, and whether it aborts."""

    label: str
    wait_s: float
    aborts_late: bool
    before: GroupReport | None = None
    """The report from before the deployment; None if no leader has answered."""


class DeployState(NamedTuple):
    """The state of the deploy command, the elapsed times, and what earlier reports have shown."""

    elapsed_s: float = 0.0
    """The time since the start of the command."""
    since_command_s: float | None = None
    """The time since the end of the command; None while it runs."""
    waited_s: float = 0.0
    """For how long the group has been awaited after the end of the command."""
    failure: str = ""
    stop_cause: str = ""
    """Why ``raftyard switch`` has ended the command; "" if it has not."""
    unanswered_s: float = 0.0
    """For how long no leader has given a current report."""
    trials_failed_s: float = 0.0
    """For how long the migrations have failed on all voters that have the label."""
    had_majority: bool = False
    """Whether a majority has had the label after the command."""
    has_migrated: bool = False
    """Whether any member has reported that the group has passed Migrate with the label."""

    def voters(self, report: GroupReport) -> Voters:
        """Return the voters that have reported after the last start or end of the command."""
        since_s = self.since_command_s
        return Voters(report, self.elapsed_s if since_s is None else since_s)


class NextStep(enum.Enum):
    WAIT = enum.auto()
    STOP_COMMAND = enum.auto()
    SUCCEED = enum.auto()
    ABORT = enum.auto()
    """If the group refuses the abort, ``decide_by_time`` applies."""
    YIELD = enum.auto()
    """The group continues with the program in the report."""
    FAIL = enum.auto()


class Decision(NamedTuple):
    """A step, its cause, and whether the reasons for which the group waits are printed."""

    step: NextStep
    text: str = ""
    explains: bool = False


class Voters:
    """The running voters of a report. ``members`` also has the running learners.

    Details that are older than ``age_s_max`` are left out, because the member may have been
    stopped, or started with another program.
    """

    def __init__(self, report: GroupReport, age_s_max: float = math.inf) -> None:
        self.report = report
        self._voters = {member.name for member in report.members if member.role != "learner"}
        self.members: dict[str, MemberDetails] = {}
        for member in report.members:
            details = member.details
            # A member that has answered only ``GET /status`` has neither an uptime nor a label.
            if member.reachable is False or details is None or not details.uptime_s:
                continue
            if details.age_s <= age_s_max and not details.halted:
                self.members[member.name] = details

    def with_label(self, label: str) -> dict[str, MemberDetails]:
        voters = {name: details for name, details in self.members.items() if name in self._voters}
        return {name: details for name, details in voters.items() if details.label == label}

    def have_majority(self, label: str) -> bool:
        return self.are_majority(self.with_label(label))

    def are_majority(self, names: Iterable[str]) -> bool:
        return is_quorum(len(self._voters.intersection(names)), len(self._voters))

    def down(self) -> set[str]:
        """Return the voters that do not answer."""
        silent = {member.name for member in self.report.members if member.reachable is False}
        return silent & self._voters

    def take_commands(self, label: str) -> bool:
        """Return whether the leader and a majority have the group's ``label``, and do not wait."""
        return self.leader_takes_commands(label) and self.are_majority(self._settled(label))

    def leader_takes_commands(self, label: str) -> bool:
        """Return whether commands run, for which the other voters need only keep their logs."""
        report = self.report
        if report.label != label or report.next_label is not None:
            return False
        leader = self._settled(label).get(report.leader or "")
        return leader is not None and not leader.paused_index

    def _settled(self, label: str) -> dict[str, MemberDetails]:
        return {
            name: details
            for name, details in self.with_label(label).items()
            if _problem(details, *COMMANDS_WAIT_CODES) is None
        }


def _problem(details: MemberDetails, *codes: Code) -> Problem | None:
    return next((problem for problem in details.problems if problem.code in codes), None)


def decide(goal: Goal, report: GroupReport | None, state: DeployState) -> Decision:
    """Return the next step. ``report`` is None if no leader has given a current report."""
    voters = state.voters(report) if report else None
    if state.since_command_s is None:
        cause = _cause_to_stop(goal, voters, state) if voters else ""
        return Decision(NextStep.STOP_COMMAND if cause else NextStep.WAIT, cause)
    decision = _decide_by_report(goal, voters, state) if voters else None
    return decision or decide_by_time(goal, report, state)


def _cause_to_stop(goal: Goal, voters: Voters, state: DeployState) -> str:
    """Return why the deploy command can only spread a program that does not work, or ""."""
    has_failed = bool(failed_migrations(goal, voters, state))
    if has_failed and (_can_abort(goal, voters) or _is_stuck(goal, voters, state)):
        return _MIGRATION_FAILED
    return _other_program(goal, third_labels(goal, voters, state))


def _decide_by_report(goal: Goal, voters: Voters, state: DeployState) -> Decision | None:
    report = voters.report
    if voters.take_commands(goal.label):
        return Decision(NextStep.SUCCEED)
    if report.next_label is not None and report.next_label != goal.label:
        text = f"another request has begun a switch to {program(report.next_label)}"
        return Decision(NextStep.FAIL, f"{text}. {STILL_OPEN}")
    if goal.label not in (report.label, report.next_label):
        return Decision(NextStep.YIELD, "another request has ended the switch")
    if _can_abort(goal, voters) and (cause := _cause_to_abort(goal, voters, state)):
        return Decision(NextStep.ABORT, cause)
    if _fails_at_down_voter(goal, voters, state):
        return Decision(NextStep.ABORT, state.failure)
    remedy = "Deploy the previous or a corrected program"
    if voters.are_majority(labels := third_labels(goal, voters, state)):
        cause = _other_program(goal, labels)
    elif _is_stuck(goal, voters, state):
        cause = _MIGRATION_FAILED
        if report.is_migrating:  # only the members know whether there is a way back
            remedy = "Follow the members' advice above"
    else:
        return None
    return Decision(NextStep.FAIL, f"{cause}, and commands wait. {remedy}")


def _cause_to_abort(goal: Goal, voters: Voters, state: DeployState) -> str:
    """Return why the switch is not going to finish, or ""."""
    if failed_migrations(goal, voters, state):
        return _MIGRATION_FAILED
    labels = third_labels(goal, voters, state) | _late_third_labels(goal, voters, state)
    cause = state.stop_cause or _other_program(goal, labels) or state.failure
    is_late = goal.aborts_late and state.waited_s >= goal.wait_s
    return cause or (_lateness(goal) if is_late else "")


def decide_by_time(goal: Goal, report: GroupReport | None, state: DeployState) -> Decision:
    """Return whether to keep waiting for a group whose report decides nothing."""
    cause = state.stop_cause or state.failure
    # A slow migration blocks the event loops, so the group then seems to be down.
    has_majority = report is not None and state.voters(report).have_majority(goal.label)
    has_started = state.had_majority or has_majority
    is_hopeless = cause and not has_started and state.waited_s >= START_GRACE_S
    if is_hopeless or state.waited_s >= goal.wait_s:
        return Decision(NextStep.FAIL, f"{cause or _lateness(goal)}. {STILL_OPEN}", explains=True)
    # Without a report there is one reason, and an election must not be mistaken for it.
    return Decision(NextStep.WAIT, explains=report is not None and state.waited_s >= QUIET_S)


def third_labels(goal: Goal, voters: Voters, state: DeployState) -> dict[str, str]:
    """Return the third labels of the members that have restarted since the start of the command.

    A member that was down before does not count, because it returns with the program that it had.
    """
    running = Voters(goal.before).members if goal.before else {}
    labels = _third_labels_since(goal, voters, state.elapsed_s)
    return {name: label for name, label in labels.items() if name in running}


def _late_third_labels(goal: Goal, voters: Voters, state: DeployState) -> dict[str, str]:
    """Return the third labels since Begin that have remained after the end of the command.

    With Kubernetes, the first member restarts before this switch begins. Such a label can also be
    from a switch that Begin has replaced, so it justifies only an abort, which lets commands run.
    """
    if state.waited_s < QUIET_S:
        return {}
    return _third_labels_since(goal, voters, max(state.elapsed_s, voters.report.switch_open_s))


def _third_labels_since(goal: Goal, voters: Voters, elapsed_s: float) -> dict[str, str]:
    before = goal.before or voters.report
    expected = goal.label, voters.report.label, before.label, before.next_label
    return {
        name: details.label
        for name, details in voters.members.items()
        if details.label not in expected and details.uptime_s + details.age_s < elapsed_s
    }


def _other_program(goal: Goal, labels: dict[str, str]) -> str:
    """Return the cause for members with third labels; "" if there are none."""
    if not labels:
        return ""
    name = min(labels)
    return f"{name} has started with {program(labels[name])} instead of {program(goal.label)}"


def failed_migrations(goal: Goal, voters: Voters, state: DeployState) -> dict[str, Problem]:
    """Return the failed migrations of this switch, by their members."""
    members = voters.with_label(goal.label) if voters.report.next_label == goal.label else {}
    failed = {}
    for name, details in members.items():
        # The command may be about to install a corrected program with the same label.
        is_outdated = state.since_command_s is None and details.uptime_s > state.elapsed_s
        if (problem := _problem(details, Code.MIGRATION_FAILED)) and not is_outdated:
            failed[name] = problem
    return failed


def have_all_failed(goal: Goal, voters: Voters, state: DeployState) -> bool:
    """Return whether the migrations have failed on all voters that have the label."""
    return 0 < len(failed_migrations(goal, voters, state)) == len(voters.with_label(goal.label))


def has_migrated(goal: Goal, report: GroupReport) -> bool:
    """Return whether this deployment has changed the group's label, so that no abort helps."""
    return goal.before is not None and goal.before.label != report.label == goal.label


def _is_stuck(goal: Goal, voters: Voters, state: DeployState) -> bool:
    return have_all_failed(goal, voters, state) and state.trials_failed_s >= TRIAL_GRACE_S


def _can_abort(goal: Goal, voters: Voters) -> bool:
    return _is_before_migrate(goal, voters.report) and voters.have_majority(voters.report.label)


def _is_before_migrate(goal: Goal, report: GroupReport) -> bool:
    return report.next_label == goal.label and not report.is_migrating


def _fails_at_down_voter(goal: Goal, voters: Voters, state: DeployState) -> bool:
    """Return whether only a voter that was down before keeps a failed command from an abort.

    A repeated deployment would fail at that voter again. After the abort, one voter with the old
    program suffices for commands, because the restarted voters keep the log.
    """
    has_failed_itself = state.failure and not state.stop_cause
    if not (has_failed_itself and goal.before) or failed_migrations(goal, voters, state):
        return False
    old = voters.with_label(voters.report.label)
    still_down = voters.down() & Voters(goal.before).down()
    has_majority = bool(old) and voters.are_majority({*old, *still_down})
    return has_majority and _is_before_migrate(goal, voters.report)


def _lateness(goal: Goal) -> str:
    return f"the group does not run {program(goal.label)} after {goal.wait_s:g} s"
