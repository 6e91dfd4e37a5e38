"""The problems and errors that a member reports during a switch, or if its label is wrong.

A switch changes the group's *label* (the build ID of its program) in three log entries. Begin
pauses commands, Migrate starts the migrations and cannot be undone, and Finish resumes commands. A
*trial* is a dry run of the migrations. A *blocked* member may not apply its next entry, usually
because that needs another program. A member is *answering* if it responds to the leader.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

from consensus.deployment.switch.rules import (
    Members,
    SwitchProgress,
    SwitchState,
    Trial,
    backup_holders,
    latest_state,
    leading_label,
    state_holders,
)
from consensus.machines.source.distributions import RELEASE_NAMES
from consensus.problems import Code, Problem, Severity, advised, remedy_of
from consensus.problems.codes import NEEDS_RELEASE_CODES
from consensus.quorum import is_quorum

_ANY_DOWN: Final = "the members that are down"
_CORRECT: Final = "Switch to a corrected program with another label"
_USE_SWITCH: Final = "To deploy, use `raftyard switch --machine`"


class Standpoint(NamedTuple):
    """What the reporting member knows, in addition to the members' progress reports.

    Args:
        answering: the members that answer the leader. It is empty if the member does not know them.
        has_auto_switch: its program is deployed by restarts.
        has_default_label: any edit of its source changes its label.
        has_failed: the last trial of its program has failed.
        lacks_finish: the rest of the log certainly has no Finish, and so no command that runs.
        earlier_labels: labels that the group has moved on from.
    """

    name: str
    voters: Collection[str]
    answering: Collection[str] = ()
    leads: bool = False
    has_auto_switch: bool = False
    has_default_label: bool = False
    has_failed: bool = False
    lacks_finish: bool = False
    earlier_labels: Collection[str] = ()


def program(label: str) -> str:
    """Return how messages refer to the program with this label."""
    if name := RELEASE_NAMES.get(label):
        return f"the program {label!r} ({name})"
    return f"the program {label!r}" if label else "the program without a label"


def outdated(label: str) -> str:
    """Return how messages refer to a program that the group no longer runs."""
    return f"{program(label)}, which the group no longer runs"


def outage(cause: str, subjects: Collection[str] = (), *, remedy: str) -> Problem:
    """Return a ``switch-open`` problem with error severity: commands wait for an operator."""
    problem = advised(Code.SWITCH_OPEN, cause, subjects, remedy=remedy)
    return Problem.from_json(problem.to_json() | {"severity": Severity.ERROR})


def with_switch_command(text: str) -> str:
    """Add the ``raftyard switch`` command to a problem whose remedy is to deploy a release."""
    found = Problem.of(text)
    if found.code not in NEEDS_RELEASE_CODES or remedy_of(found.code) != found.code.remedy:
        return text
    fields = {"remedy": f"{found.remedy} {_USE_SWITCH}."}
    if found.text != found.cause:
        fields["text"] = f"{found.text}. {_USE_SWITCH}"
    return Problem.from_json(found.to_json() | fields)


def needed_label(members: Members, answering: Collection[str]) -> str | None:
    """Return the label that a voter must restart with, if no ``answering`` voter can continue."""
    name = _first_to_start(members, answering)
    return None if name is None or members[name].has_other_levels else members[name].needed_label


def _first_to_start(members: Members, answering: Collection[str]) -> str | None:
    """Return the voter that the operator should restart first, if no voter can continue.

    Say a, b and c all run v2, and are blocked before commands of v1. The result is the one with the
    newest state, because the others may need even older programs. It is None if a voter can apply
    the rest of the log, or has not reported and so might.

    ``members`` has the reported progress by name, and ``answering`` the voters to consider.
    """
    if not answering or not members.keys() >= {*answering}:
        return None
    running = {name: members[name] for name in answering}
    state = latest_state(running)
    newest = [name for name, progress in running.items() if progress.state == state]
    if state_holders(running):
        return None
    return max(sorted(newest), key=lambda name: running[name].state_index)


def problem(members: Members, view: Standpoint) -> Problem | None:
    """Return why a member takes no commands, and how to continue."""
    own = members[view.name]
    state = latest_state(members)
    silent = sorted({*view.voters} - {view.name, *view.answering})
    down = ", ".join(silent) if view.answering else None
    view = view._replace(answering={view.name, *(view.answering or members)})
    voters = [name for name in view.answering if name in view.voters or not view.voters]
    if (own.is_blocked or view.name not in voters) and (name := _first_to_start(members, voters)):
        return _no_state(name, members, view, down)
    if view.leads and own.is_blocked and (own.has_other_levels or own.needed_label != own.label):
        return _hands_over(view.name, own)
    if own.is_blocked and own.state == state and own.needed_label != state.label:
        if state.label:  # say the same as after the others have reported that step
            view = view._replace(earlier_labels={*view.earlier_labels, state.label})
        state = SwitchState(own.needed_label)  # the member has stopped before that step
    if own.label not in (state.label, state.next_label):
        return _label_differs(own.label, state, view)
    if state.next_label is not None:
        return _begun(state, members, view)
    if state.is_migrating and not own.has_other_levels:
        return _migrating(state, members, view)
    if not own.has_reached(state):
        text = f"this member waits for the state of {program(state.label)} from the leader"
        return Problem(Code.SWITCH_OPEN, text)
    return None


def _migrating(state: SwitchState, members: Members, view: Standpoint) -> Problem:
    """Return the problem while commands wait between Migrate and Finish.

    It asks for restarts if the new program has lost its majority since Migrate.
    """
    text = f"commands wait until a majority has the migrations of {program(state.label)}"
    others = {name for name, progress in members.items() if progress.label != state.label}
    missing = sorted(name for name in view.voters if name in others or name not in view.answering)
    if not missing or is_quorum(len(view.voters) - len(missing), len(view.voters)):
        return Problem(Code.SWITCH_OPEN, text)
    remedy = f"Restart {', '.join(missing)} with that program"
    return outage(text, missing, remedy=remedy)


def _label_differs(own_label: str, state: SwitchState, view: Standpoint) -> Problem:
    wanted = state.label if state.next_label is None else state.next_label
    reason = "which the group runs" if state.next_label is None else "to which a switch has begun"
    own = outdated(own_label) if own_label in view.earlier_labels else program(own_label)
    cause = f"this member has {own}, so it runs no commands. Its data are intact"
    remedy = f"Start it with {program(wanted)}, {reason}"
    if not (view.has_failed or view.has_auto_switch):
        remedy += ". Only if the group should run this program, deploy it with "
        remedy += "`raftyard switch --machine`"
    return advised(Code.LABEL_DIFFERS, cause, remedy=remedy)


def _no_state(name: str, members: Members, view: Standpoint, down: str | None) -> Problem:
    """Return the problem of a group in which no answering voter can apply the rest of the log.

    The remedy is to restart the voter ``name`` with the program that it needs, or to start the
    voters that do not answer. ``down`` has their names, joined by commas, or is None if this member
    does not know who answers.
    """
    progress = members[name]
    way_back = _way_back(members, view.answering) if view.lacks_finish else ""
    if progress.has_other_levels:
        return _needs_migrated_state(_ANY_DOWN if down is None else down, way_back)
    start = f"Start {down}, or start" if down and not way_back else "Start"
    otherwise = way_back or f", or its log if it halts{without_program(progress)}"
    needed = program(progress.needed_label)
    is_unknown = view.has_default_label and progress.needed_label not in RELEASE_NAMES
    if is_unknown and not (down or way_back or progress.state.is_open):  # a hash tells nothing
        needed += " (undo the edit)"
    has_learner = any(holder in view.answering for holder in state_holders(members))
    who = "only a learner has applied" if has_learner else "no member that answers can apply"
    return advised(
        Code.LABEL_DIFFERS,
        f"{who} the rest of the log. Nothing is lost",
        remedy=f"{start} {name} with {needed}, and follow its status" + otherwise,
    )


def without_program(blocked: SwitchProgress) -> str:
    """Return advice to append for an operator who no longer has the program that is needed."""
    if blocked.needed_label == blocked.state.next_label:  # only that program has the migrations
        return ""
    is_known = blocked.state_index or not blocked.state.step_index
    index = blocked.state_index + 1 if is_known else "INDEX"
    command = f"`raftyard backup extract --uncommitted --rerun-from {index}`"
    return f". Without that program, restore from {command}; results can change"


def _needs_migrated_state(down: str, way_back: str) -> Problem:
    """Return the problem of a group in which no answering member has the migrated state.

    ``down`` names the members to start, and ``way_back`` is advice on restoring the backup from
    before the switch. Both are text for the remedy, and may be empty.
    """
    restart = "the cause of the failed migration, and restart the member on which it has failed"
    remedy = f"Start {down}, or remove {restart}" if down else f"Remove {restart}"
    last_resort = ". As a last resort, restore a backup, which loses later commands"
    return outage(
        "no member that answers has the group's migrated state",
        remedy=remedy + (way_back or last_resort),
    )


def _hands_over(name: str, own: SwitchProgress) -> Problem:
    """Return the problem of a blocked leader that is trying to transfer leadership.

    Say a restarts with v2, is blocked before a command of v1, and wins an election. It tries to
    make b the leader, because b can apply the log. The advice is to wait and, if that does not
    help, to restart a with v1. If a is blocked by a missing migration instead, it is to start the
    members that are down. ``name`` and ``own`` are a's name and progress.

    Despite the function's name, no state is sent: this is not the handover of a switch.
    """
    cause = (
        "this member has won an election, and is transferring leadership to a member with the state"
    )
    if own.has_other_levels:
        remedy = f"Wait. If this persists, start {_ANY_DOWN}"
        return advised(Code.SWITCH_OPEN, cause, remedy=remedy)
    start = f"start {name} with {program(own.needed_label)}, and follow its status"
    return advised(Code.LABEL_DIFFERS, cause, remedy=f"Wait. If this persists, {start}")


def _begun(state: SwitchState, members: Members, view: Standpoint) -> Problem:
    target = program(state.next_label or "")
    running = {name: each for name, each in members.items() if name in view.answering}
    trials = {name: each.trial for name, each in members.items() if each.state == state}
    failed = sorted(name for name in trials if trials[name] == Trial.FAILED)
    if failed and Trial.PASSED not in trials.values():
        text = f"commands wait, because the trial of {target} has failed on {', '.join(failed)}"
        return advised(Code.SWITCH_OPEN, text, failed, remedy="See their status for the remedy")
    has_majority = leading_label(members, view.voters, running) == state.next_label
    if has_majority and Trial.RUNNING in trials.values():
        return Problem(Code.SWITCH_OPEN, f"commands wait for the trial of {target}")
    voters = [each for name, each in running.items() if name in view.voters]
    has_source = any(each.is_source(state) for each in voters)
    if has_source and has_majority:
        text = f"commands wait while the group hands its state over to {target}"
        return Problem(Code.SWITCH_OPEN, text)
    restarted = {name for name, each in running.items() if each.label == state.next_label}
    waiting = sorted(members.keys() - restarted)
    remedy = f"Restart {', '.join(waiting) or 'a majority of the voters'} with that program"
    if not state.is_migrating:
        remedy += f", or {_abort(state)}"
    if view.voters and (learners := ", ".join(sorted(restarted.difference(view.voters)))):
        remedy += f". Learners ({learners}) do not count, and are promoted only afterwards"
    cause = f"commands wait for the switch to {target}"
    return advised(Code.SWITCH_OPEN, cause, waiting, remedy=remedy)


def _abort(state: SwitchState) -> str:
    """Return the advice for cancelling a switch before Migrate.

    The group aborts an automatic switch itself once the members run the old program again. A
    member whose trial has failed still reports that after the Abort, when no switch is open.
    """
    start = f"start them with {program(state.label)}"
    needs_command = state.is_open and not state.is_automatic
    return f"run `raftyard switch --abort` and {start}" if needs_command else start


def stalled(leader: str, label: str, lagging: Collection[str], absent: Collection[str]) -> Problem:
    """Return the problem of a leader that cannot commit, because lagging voters need a snapshot.

    Only a leader with the group's ``label`` may send one.
    """
    start_absent = f"{', '.join(absent)}, or start " if absent else ""
    return outage(
        f"commands wait, because only {program(label)} can send the state to {', '.join(lagging)}",
        lagging,
        remedy=f"Start {start_absent}{leader} with {program(label)} and follow its status",
    )


def trial_failed(cause: str, members: Members, answering: Collection[str]) -> Problem:
    """Return the problem of a member whose trial has failed."""
    state = latest_state(members)
    remedy = f"Start the members with a corrected program, or {_abort(state)}"
    if state.is_migrating:
        remedy = after_migrate(members, answering)
    text = f"the trial has failed, and has changed no data: {cause}"
    return advised(Code.MIGRATION_FAILED, text, remedy=remedy)


def lacks_resources(cause: str) -> str:
    """Add advice on skipping the trial, for a failure that need not be the migration's fault."""
    return f"{cause}. --trial-timeout 0 (trial_timeout_s=0) omits the trial"


def table_differs(member: str, table: str) -> str:
    """Return the message for a trial whose row migration gave other rows on another member."""
    return (
        f"the row migration of {table} gives different rows here and on {member}. Its result must "
        "depend only on the key and the row"
    )


def trial_omitted(cause: str) -> Problem:
    """Return the warning of a member whose trial cannot begin."""
    return Problem(Code.SWITCH_OPEN, f"the migrations are not tried, because {cause}")


def migration_failed(
    cause: str, members: Members, answering: Collection[str], *, on_all_voters: bool
) -> Problem:
    """Return the problem of a migration that failed after Migrate, with no known success."""
    condition = "" if on_all_voters else "If it fails on all voters: "
    remedy = condition + after_migrate(members, answering)
    return advised(Code.MIGRATION_FAILED, cause, remedy=remedy)


def migration_failed_here(cause: str, sources: Collection[str], down: Collection[str]) -> Problem:
    """Return the problem of a migration that failed here, but succeeded on other members.

    ``sources`` are the members that can supply the migrated state.
    """
    remedy = "The group has run it before. Fix the cause on this host, and restart the member"
    if sources:
        remedy = f"It has succeeded on {', '.join(sources)}, so this member takes that state. "
        remedy += f"Start or replace {', '.join(down)}" if down else "Wait"
    return advised(Code.MIGRATION_FAILED, cause, remedy=remedy)


def failed_in_replay(index: int) -> str:
    """Return the error for a migration that failed in an offline replay, but not in the group."""
    return (
        f"a migration before index {index} has failed in this replay, but not in the group. It may "
        "need a setting or a file of the members' hosts"
    )


def migration_ends_members(label: str, path: str) -> str:
    """Return the advice to log at startup if the last process died during a migration."""
    return (
        "the last run has ended in a migration. If that happens on all members, the group has run "
        f"no command since {path} was saved. To return to {program(label)}, copy that backup, "
        "and restore all members from the copy"
    )


def has_migrated(members: Members, answering: Collection[str]) -> Problem:
    """Return why the group cannot simply return to its old program."""
    label = latest_state(members).label
    cause = f"the group has switched to {program(label)}, which may have changed stored values"
    return advised(Code.MIGRATION_FAILED, cause, remedy=after_migrate(members, answering))


def after_migrate(members: Members, answering: Collection[str]) -> str:
    """Return the remedy for a switch that has passed Migrate, but cannot finish."""
    return _CORRECT + _way_back(members, answering)


def _way_back(members: Members, answering: Collection[str]) -> str:
    """Return advice to append on restoring the backup from before the switch, or "".

    Only answering members count, because a silent one may no longer have its backup.
    """
    holders = [name for name in backup_holders(members) if name in answering]
    if not holders:
        return ""
    holder = members[holders[0]]
    return (
        f". To return to {program(holder.backup_label)} without loss, copy {holder.backup_path} "
        f"from {holders[0]}, and restore all members from that copy"
    )


def has_label(state: SwitchState) -> str:
    """Return the error for a request to switch to the label that the group already has."""
    text = f"the group has {program(state.label)} already"
    if state.next_label is not None:
        return f"{text}. To keep it, run `raftyard switch --abort`"
    if state.is_migrating:
        text += ", and its migrations have not finished; see `raftyard status`"
    return f"{text}. Give a changed program another label"


def not_saved(voters: Collection[str], timeout_s: float) -> str:
    """Return the error for ``voters`` that did not save their state in time after Begin."""
    return (
        f"{', '.join(voters)} did not save the state within {round(timeout_s, 1):g} s. Start a "
        "member that is down, or allow more time for a large state with --timeout"
    )
