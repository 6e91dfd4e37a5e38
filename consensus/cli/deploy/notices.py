"""What a manual switch tells its operator. Like ``decision``, these functions only compute.

While commands wait, a line follows at least every ``REMINDER_S``. A new error is printed without
its remedy, which follows only if the error lasts. Many remedies ask for the restarts that the
deploy command performs, and many errors end by themselves.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable
from typing import Final

from consensus import __version__
from consensus.cli.deploy.decision import (
    QUIET_S,
    DeployState,
    Goal,
    Voters,
    failed_migrations,
    have_all_failed,
    third_labels,
)
from consensus.deployment.switch.messages import program
from consensus.deployment.switch.rules import Trial
from consensus.problems import Code, Problem
from consensus.report import GroupReport, MemberDetails
from consensus.runtime.releases import NEWEST_RELEASE, parse_release, release_name

REMINDER_S: Final = 30.0

NO_LEADER: Final = (
    "no leader answers, which is normal during restarts and migrations. If this persists, read "
    "the members' logs. Only if the new program has never started, deploy the previous program "
    "with `raftyard switch --allow-down --machine`"
)
NO_LEADER_AFTER_MIGRATE: Final = (
    "no leader answers, and the group has switched to the new program, so the previous program "
    "cannot continue. If this persists, a command or a migration has halted or crashed the "
    "members. Start them again, and follow the advice in their logs"
)

SEE_STATUS: Final = "`raftyard status` shows whether these errors persist, and how to fix them"
REBUILD: Final = (
    "the states still differ, and `raftyard status` says how to continue: with `raftyard member "
    "choose` if the group rejects commands, and otherwise with `raftyard member rebuild`"
)

Notices = dict[Hashable, str]
"""Lines by a key. A manual switch prints one line for each key."""


def notices(goal: Goal, report: GroupReport | None, state: DeployState) -> Notices:
    """Return the lines that are due at any time of a manual switch."""
    if report is None:
        # A group that was down has no leader until the command has restarted a majority.
        is_expected = goal.before is None and state.since_command_s is None
        is_due = state.unanswered_s >= QUIET_S and not is_expected
        return (without_leader(state) if is_due else {}) | _reminder(goal, None, state)
    voters = state.voters(report)
    lines = _new_errors(goal, report)
    for name, problem in failed_migrations(goal, voters, state).items():
        # Before Migrate, the remedy is the abort, about which this command decides.
        if not report.is_migrating:
            lines[problem.text] = f"{name}: {problem.cause}"
        else:  # the switch finishes if the migration succeeds on one voter
            text = problem.text if have_all_failed(goal, voters, state) else problem.cause
            lines[text] = f"{name}: {text}"
    for name, details in voters.with_label(goal.label).items():
        if cause := details.trial_omission:
            lines[name, cause] = f"warning: {name} has not tried the migrations, because {cause}"
    for name, label in third_labels(goal, voters, state).items():
        lines[name, label] = (
            f"{name} has {program(label)}. To find the difference, run `raftyard label --files` "
            "here and on its host"
        )
    return lines | _reminder(goal, voters, state)


def without_leader(state: DeployState) -> Notices:
    """Return the advice for a group that gives no report."""
    line = NO_LEADER_AFTER_MIGRATE if state.has_migrated else NO_LEADER
    return {line: line}


def reasons_to_wait(report: GroupReport) -> Notices:
    """Return a line for each problem that can keep a group from taking commands."""
    return {
        _key(problem, with_remedy=True): _line(problem.text, members)
        for problem, members in report.problems.items()
        if problem.code is Code.SWITCH_OPEN or not problem.is_warning
    }


def warnings_before(report: GroupReport | None) -> list[str]:
    """Return the warnings about a group to which a program is about to be deployed."""
    warnings = []
    if _has_differences(report):
        warnings.append(
            "warning: the states of the members differ, and a deployment does not repair them. "
            "Afterwards, choose a state or rebuild members, as `raftyard status` advises"
        )
    if report and (down := ", ".join(sorted(Voters(report).down()))):
        warnings.append(
            f"warning: there is no answer from {down}. The switch needs a majority of the voters "
            "with this program, so the deploy command must continue even if a member cannot start"
        )
    return warnings


def upgrade_warning(report: GroupReport) -> str:
    """Return the warning for a program that is installed with a later Raftyard, or ""."""
    if not report.active_release or parse_release(report.active_release) >= NEWEST_RELEASE:
        return ""
    return (
        f"warning: this deployment also upgrades Raftyard {report.active_release} to "
        f"{release_name(NEWEST_RELEASE)}, which cannot be undone once all members have it. For a "
        f"rollback, install the previous program with Raftyard {__version__}"
    )


def downgrade_refusal(report: GroupReport) -> str:
    """Return why no member can start with the Raftyard of this installation, or ""."""
    if parse_release(report.active_release) <= NEWEST_RELEASE:
        return ""
    return (
        f"the group has activated Raftyard {report.active_release}, so no member starts with "
        f"Raftyard {__version__}. Install this program with Raftyard {report.active_release}, and "
        "deploy that installation"
    )


def closing_notices(goal: Goal, report: GroupReport) -> Notices:
    """Return what remains to do when the group takes commands with the program."""
    errors = [each for each in report.details[report.leader or ""].problems if not each.is_warning]
    rebuild: Notices = {}
    if _has_differences(goal.before):  # their remedy asks for the deployment that has just ended
        errors = [each for each in errors if each.code is not Code.STATE_DIFFERS]
        rebuild = {REBUILD: REBUILD}
    lines = {
        _key(each, with_remedy=True): f"{report.leader} reports an error: {each.text}"
        for each in errors
    }
    if not lines and _new_errors(goal, report):
        lines[SEE_STATUS] = SEE_STATUS
    return lines | rebuild


def _has_differences(report: GroupReport | None) -> bool:
    return report is not None and any(it.code is Code.STATE_DIFFERS for it in report.problems)


def _new_errors(goal: Goal, report: GroupReport) -> Notices:
    # Each switch gives the last member another label than its group, until that member restarts.
    ignored = {Code.LABEL_DIFFERS}
    if report.next_label is not None:
        ignored.add(Code.MIGRATION_FAILED)  # ``failed_migrations`` knows which ones count
    known = set(map(_key, goal.before.problems if goal.before else ()))
    return {
        _key(problem): _line(problem.cause, members)
        for problem, members in report.problems.items()
        if not (problem.is_warning or problem.code in ignored or _key(problem) in known)
    }


def _key(problem: Problem, *, with_remedy: bool = False) -> Hashable:
    """Return what identifies a problem. The text of a difference names the latest index."""
    if problem.code is Code.STATE_DIFFERS:
        return problem.code, problem.subjects, with_remedy
    return problem.text if with_remedy else problem.cause


def _line(text: str, members: list[str]) -> str:
    return f"{', '.join(members)}: {text}" if members else text


def _reminder(goal: Goal, voters: Voters | None, state: DeployState) -> Notices:
    """Say how far each member is. After the command, the display of progress takes this role."""
    if state.since_command_s is not None or state.elapsed_s < QUIET_S:
        return {}
    key = "reminder", (state.elapsed_s - QUIET_S) // REMINDER_S
    elapsed = f"the deploy command has run for {state.elapsed_s:.0f} s"
    if voters is None:
        return {key: f"{elapsed}, and no leader answers"} if state.unanswered_s >= QUIET_S else {}
    if voters.take_commands(voters.report.label):
        return {}
    names = defaultdict(list)
    for member in voters.report.members:
        names[_stage(goal, voters.members.get(member.name))].append(member.name)
    stages = "; ".join(f"{', '.join(each)}: {stage}" for stage, each in names.items())
    return {key: f"{elapsed}, and commands wait ({stages})"}


def _stage(goal: Goal, details: MemberDetails | None) -> str:
    if details is None:
        return "not running"
    if details.label != goal.label:
        return f"with {program(details.label)}"
    return "trying the migrations" if details.trial == Trial.RUNNING else "with the new program"
