"""The problems and remedies that a member shows in its status during a rollout.

A member *takes part* in a rollout after it has restarted with a new label. Its *preparation* is the
compatibility check and the *trial*, a dry run of the migrations. Begin then pauses commands, and
the *handover* sends it the state. Where a function returns None, the status shows the more general
problem from ``switch.messages`` instead.
"""

from __future__ import annotations

from collections.abc import Collection
from operator import attrgetter
from typing import Final

from consensus.deployment.rollout import rules
from consensus.deployment.rollout.rules import AbortCause, Group, Wait
from consensus.deployment.switch.messages import (
    after_migrate,
    has_migrated,
    outage,
    outdated,
    program,
    without_program,
)
from consensus.problems import Code, Problem, advised

_WAIT: Final = "Wait before you restart the next member"


def problem(name: str, group: Group, wait: Wait | None, cause: str) -> Problem | None:
    """Return the problem of a member that takes part, or None to use that of the switch.

    ``wait`` says why the member is not ready, and ``cause`` why its preparation has failed.
    """
    label = group.switches[name].label
    if wait is not None and wait.is_failure:
        return _failure(name, group, wait, cause)
    if wait is Wait.HANDOVER:
        return handover(name, group)
    if wait is Wait.NO_SOURCE and (holders := group.holders(label)):
        text = f"commands wait, because {holders[0]} has the latest commands, but is not prepared"
        remedy = f"Start {holders[0]} with {_old_program(group)}, and follow its status"
        return outage(text, holders[:1], remedy=remedy)
    if wait is Wait.NO_SOURCE or (wait is Wait.SILENT_VOTERS and not group.has_state):
        return _no_source(group)
    if wait is Wait.PREPARING:
        text = f"this member checks {program(label)}, and tries its migrations on a copy"
        return advised(Code.ROLLOUT_OPEN, text, remedy=_WAIT)
    if wait is Wait.UNCHECKED:
        text = f"this member is new, and no voter has checked {program(label)} with its data"
        if label in group.earlier_labels:
            text = f"this member is new, and has {outdated(label)}"
        remedy = f"Start this member with {_old_program(group)}, which the group runs"
        return advised(Code.ROLLOUT_OPEN, text, remedy=remedy)
    return _prepared(label, group, wait)


def without_part(name: str, group: Group) -> Problem | None:
    """Return the problem of a member that takes no part, or None to use that of the switch."""
    label, state = group.switches[name].label, group.state
    if state.is_automatic and label in (state.label, state.next_label):
        return handover(name, group)
    if state.is_open or label == state.label or name not in rules.kept_voters(label, group):
        return None
    prepared = rules.prepared_voters(label, group)
    if not (prepared and rules.serving_voters(group)):
        return None
    text = (
        f"this member has kept {program(label)}, and will serve once the group has rolled back to "
        "it"
    )
    return advised(
        Code.LABEL_DIFFERS, text, remedy=f"Follow the advice in the status of {prepared[0]}"
    )


def _old_program(group: Group) -> str:
    """Name the group's program. Until a member has passed a step, only the log has its label."""
    needed = [each.needed_label for each in group.switches.values() if each.is_blocked]
    state = group.state
    return program(state.label if state.step_index else max(needed, default=state.label))


def _names(members: Collection[str]) -> str:
    return ", ".join(members)


def _prepared(label: str, group: Group, wait: Wait | None) -> Problem:
    serving = rules.serving_voters(group)
    text = f"this member is prepared for {program(label)}"
    if wait is Wait.SILENT_VOTERS:
        members = group.silent_voters
        text += f", and waits for an answer from {_names(members)}"
        remedy = "Start or replace each member that is down before you restart another one"
    elif wait in (Wait.OTHERS_PREPARING, Wait.SOURCE_PREPARING):
        members = rules.preparing_voters(group)
        text += f", and waits for {_names(members)} to finish preparing"
        remedy = _WAIT
    elif wait is Wait.LAST_SERVING:
        members = rules.idle_voters(label, group)
        text += f", but only {serving[0]} can apply commands"
        remedy = _restart_first(members[0], label, group)
    else:
        members = rules.idle_voters(label, group) or serving
        text += ", which the group switches to when a majority is prepared"
        if label in group.earlier_labels:
            text += ". That is a rollback"
        remedy = (
            f"Restart {members[0]} with that program, or this member with {_old_program(group)}"
        )
    return advised(Code.ROLLOUT_OPEN, text, members, remedy=remedy)


def _restart_first(name: str, label: str, group: Group) -> str:
    if group.rollouts[name].is_paused:
        return f"Follow the advice in the status of {name}"
    if group.switches[name].label == group.state.label:
        return f"Wait until {name} has caught up"
    if group.switches[name].label == label:  # a further restart would not prepare it
        return f"Restart {name} next, with {_old_program(group)}"
    return f"Restart {name} next, with {program(label)}"


def _failure(name: str, group: Group, wait: Wait, cause: str) -> Problem:
    go_back = f"start this member with {_old_program(group)}"
    members: list[str] = []
    if wait is Wait.FAILED:
        remedy = f"Start this member with a corrected program, or with {_old_program(group)}"
    elif wait is Wait.OBSTACLE:
        members = rules.obstructed_voters(group)
        differs = group.rollouts[members[0]].problem_code == Code.STATE_DIFFERS
        cause = f"{members[0]} {'reports differing states' if differs else 'cannot save its state'}"
        remedy = f"First {go_back}, and follow the advice in the status of {members[0]}"
    elif wait is Wait.NEEDS_RESTORE:
        cause = has_migrated(group.switches, group.rollouts).cause
        remedy = after_migrate(group.switches, group.rollouts)
    else:
        cause = f"the switch was aborted{_abort_cause(name, group)}"
        remedy = f"To try again, restart this member. Otherwise {go_back}"
    text = f"{program(group.switches[name].label)} was not deployed: {cause}"
    return advised(Code.ROLLOUT_FAILED, text, members, remedy=remedy)


def _abort_cause(name: str, group: Group) -> str:
    latest = max(group.rollouts.values(), key=lambda progress: progress.aborted_begin)
    has_followed = latest.abort_cause and latest.aborted_begin >= group.rollouts[name].began_index
    return f", because {latest.abort_cause}" if has_followed else ""


def aborted(cause: AbortCause, limit_s: float) -> str:
    """Return the explanation of why the group aborted its automatic switch."""
    return {
        AbortCause.TRIALS_FAILED: "all trials have failed",
        AbortCause.NOT_SAVED: "the previous program could not save its state",
        AbortCause.NO_MAJORITY: "too few voters still had the new program",
        AbortCause.NO_ANSWER: f"too few voters with the new program answered for {limit_s:g} s",
        AbortCause.NO_PROGRESS: f"the handover has made no progress for {limit_s:g} s",
    }[cause]


def handover(name: str, group: Group) -> Problem | None:
    """Return the problem of any member while an automatic Begin is due or open.

    Returns None for a blocked leader, which needs the advice of the switch: its successor may need
    a snapshot that it cannot send.
    """
    state = group.state
    own = group.switches[name]
    is_blocked_leader = own.is_blocked and bool(own.answering)
    if is_blocked_leader and group.has_state:
        return None
    label = rules.due_label(group)
    if label is None:
        label = state.next_label or ""
        if not (group.holders(state.label) or group.holders(label)):
            return _no_source(group)
        if not (
            group.holders(state.label) or group.silent_voters or rules.has_next_majority(group)
        ):
            return None  # neither Abort nor Migrate can follow without a further restart
    text = f"commands wait while the group hands its state over to {program(label)}"
    remedy = f"Start {_names(group.silent_voters)}" if group.silent_voters else _WAIT
    return advised(Code.SWITCH_OPEN, text, group.silent_voters, remedy=remedy)


def _no_source(group: Group) -> Problem | None:
    silent = group.silent_members
    if not silent:
        return None
    furthest = max((group.switches[name] for name in group.rollouts), key=attrgetter("state_index"))
    # A member can be blocked at Migrate, and does not know the later label of its group then.
    is_latest = furthest.is_blocked and furthest.state == group.state
    needed = furthest.needed_label if is_latest else group.state.label
    return outage(
        "commands wait, because no member that answers has applied all commands. Nothing is lost",
        silent,
        remedy=f"Start {_names(silent)}. After a crash, a member needs {program(needed)}"
        + without_program(furthest),
    )


def waits_for_leader(label: str) -> Problem:
    """Return the problem of a member that takes part, and has no current reports."""
    text = f"this member has {program(label)}, and waits for the leader of its group"
    return advised(Code.ROLLOUT_OPEN, text, remedy="Start a majority of the voters")


def trial_failed(cause: str) -> str:
    """Return the message for a preparation that failed in its trial, before or after Begin."""
    return f"its trial has failed, and has changed no data: {cause}"


def failed_for_earlier_rows(cause: str) -> str:
    """Add advice to a trial's failure: it saw the data as they were when the member restarted."""
    return (
        f"{cause}. If you correct the data instead of the program, let this member catch up with "
        "the previous release before you retry"
    )


def doubted(doubts: Collection[str]) -> str:
    """Return the message for findings of the check that only a forced manual switch accepts."""
    return f"{'; '.join(doubts)}. Only `raftyard switch --force` accepts that"
