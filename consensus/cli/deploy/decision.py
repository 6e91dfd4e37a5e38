"""What a rollout does next. These functions read no clock, send no request and print nothing.

An abort helps only while a majority runs the former program. Otherwise the switch stays open, so
that either the former or a corrected program can follow.
"""

from __future__ import annotations

import enum
import math
from typing import Final, NamedTuple

from consensus.group.program.switch.messages import program
from consensus.problems import COMMANDS_WAIT_CODES, Code, Problem
from consensus.report import GroupReport, MemberDetails

QUIET_S: Final = 10.0
"""If the group needs longer after the deploy command, its reasons are printed."""
TRIAL_GRACE_S: Final = 10.0
"""When all trials so far have failed, a further member has this time to begin its trial."""
START_GRACE_S: Final = 30.0
"""After a failed deploy command, the members have this time to form a majority."""

STILL_OPEN: Final = "Commands may be waiting. `raftyard status` says how to continue"


class Goal(NamedTuple):
    """The label to deploy, the time limit after the deploy command, and whether it aborts."""

    label: str
    wait_s: float
    aborts_late: bool


class RolloutState(NamedTuple):
    """The state of the deploy command, the elapsed times, and what earlier reports have shown."""

    rollout_s: float = 0.0
    since_command_s: float | None = None
    """The time since the end of the command; None while it runs."""
    waited_s: float = 0.0
    """The part of ``rollout_s`` after the end of the command."""
    failure: str = ""
    has_stopped_command: bool = False
    trials_failed_s: float = 0.0
    """For how long the migrations have failed on all voters that have the label."""
    had_majority: bool = False
    """Whether a majority has had the label after the command."""

    def voters(self, report: GroupReport) -> Voters:
        """Return the voters that have reported after the last start or end of the command."""
        since_s = self.since_command_s
        return Voters(report, self.rollout_s if since_s is None else since_s)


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
    """The running voters of a report.

    Details that are older than ``age_s_max`` are left out, because the member may have been
    stopped, or started with another program.
    """

    def __init__(self, report: GroupReport, age_s_max: float = math.inf) -> None:
        self.report = report
        voters = [member for member in report.members if member.role != "learner"]
        self._majority = len(voters) // 2 + 1
        self.running: dict[str, MemberDetails] = {}
        for voter in voters:
            details = voter.details
            # A member that has answered only ``GET /status`` has neither an uptime nor a label.
            if voter.reachable is False or details is None or not details.uptime_s:
                continue
            if details.age_s <= age_s_max and not details.halted:
                self.running[voter.name] = details

    def with_label(self, label: str) -> dict[str, MemberDetails]:
        return {name: details for name, details in self.running.items() if details.label == label}

    def have_majority(self, label: str) -> bool:
        return len(self.with_label(label)) >= self._majority

    def take_commands(self, label: str) -> bool:
        """Return whether the group takes commands, and a majority has its ``label``."""
        report = self.report
        if report.label != label or report.next_label is not None:
            return False
        leader = self.with_label(label).get(report.leader or "")
        if leader is None or leader.paused_index:
            return False
        is_blocked = _problem(leader, *COMMANDS_WAIT_CODES) is not None
        return self.have_majority(label) and not is_blocked


def _problem(details: MemberDetails, *codes: Code) -> Problem | None:
    return next((problem for problem in details.problems if problem.code in codes), None)


def decide(goal: Goal, report: GroupReport | None, state: RolloutState) -> Decision:
    """Return the next step. ``report`` is None if no leader has given a current report."""
    voters = state.voters(report) if report else None
    if state.since_command_s is None:
        is_futile = voters is not None and _is_futile(goal, voters, state)
        return Decision(NextStep.STOP_COMMAND if is_futile else NextStep.WAIT)
    decision = _decide_by_report(goal, voters, state) if voters else None
    return decision or decide_by_time(goal, report, state)


def _is_futile(goal: Goal, voters: Voters, state: RolloutState) -> bool:
    """Return whether the deploy command can only spread a program whose migration fails."""
    has_failed = bool(failed_migrations(goal, voters, state))
    return has_failed and (_can_abort(goal, voters) or _is_stuck(goal, voters, state))


def _decide_by_report(goal: Goal, voters: Voters, state: RolloutState) -> Decision | None:
    report = voters.report
    if voters.take_commands(goal.label):
        return Decision(NextStep.SUCCEED)
    if report.next_label is not None and report.next_label != goal.label:
        text = f"another request has begun a switch to {program(report.next_label)}"
        return Decision(NextStep.FAIL, f"{text}. {STILL_OPEN}")
    if goal.label not in (report.label, report.next_label):
        return Decision(NextStep.YIELD, "another request has ended the switch")
    cause = state.failure
    if failed_migrations(goal, voters, state) or state.has_stopped_command:
        cause = "a migration has failed"
    elif goal.aborts_late and state.waited_s >= goal.wait_s:
        cause = cause or _lateness(goal)
    if cause and _can_abort(goal, voters):
        return Decision(NextStep.ABORT, cause)
    if not _is_stuck(goal, voters, state):
        return None
    remedy = "Deploy the former or a corrected program"
    if report.is_migrating:  # only the members know whether there is a way back
        remedy = "Follow the members' advice above"
    return Decision(NextStep.FAIL, f"{cause}, and commands wait. {remedy}")


def decide_by_time(goal: Goal, report: GroupReport | None, state: RolloutState) -> Decision:
    """Return whether to keep waiting for a group whose report decides nothing."""
    explains = state.waited_s >= min(QUIET_S, goal.wait_s)
    # A slow migration blocks the event loops, so the group then seems to be down.
    has_majority = report is not None and state.voters(report).have_majority(goal.label)
    has_started = state.had_majority or has_majority
    is_hopeless = state.failure and not has_started and state.waited_s >= START_GRACE_S
    if is_hopeless or state.waited_s >= goal.wait_s:
        cause = state.failure or _lateness(goal)
        return Decision(NextStep.FAIL, f"{cause}. {STILL_OPEN}", explains)
    return Decision(NextStep.WAIT, explains=explains)


def failed_migrations(goal: Goal, voters: Voters, state: RolloutState) -> dict[str, Problem]:
    """Return the failed migrations of this switch, by their members."""
    members = voters.with_label(goal.label) if voters.report.next_label == goal.label else {}
    failed = {}
    for name, details in members.items():
        # The command may be about to install a corrected program with the same label.
        is_outdated = state.since_command_s is None and details.uptime_s > state.rollout_s
        if (problem := _problem(details, Code.MIGRATION_FAILED)) and not is_outdated:
            failed[name] = problem
    return failed


def have_all_failed(goal: Goal, voters: Voters, state: RolloutState) -> bool:
    """Return whether the migrations have failed on all voters that have the label."""
    return 0 < len(failed_migrations(goal, voters, state)) == len(voters.with_label(goal.label))


def _is_stuck(goal: Goal, voters: Voters, state: RolloutState) -> bool:
    return have_all_failed(goal, voters, state) and state.trials_failed_s >= TRIAL_GRACE_S


def _can_abort(goal: Goal, voters: Voters) -> bool:
    report = voters.report
    is_own = report.next_label == goal.label
    return is_own and not report.is_migrating and voters.have_majority(report.label)


def _lateness(goal: Goal) -> str:
    return f"the group does not run {program(goal.label)} after {goal.wait_s:g} s"
