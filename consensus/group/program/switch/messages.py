"""What a member says during a switch, or if its program has another label than its group."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from consensus.group.program.switch.rules import (
    Members,
    SwitchState,
    Trial,
    backup_holders,
    latest_state,
    leading_label,
    state_holders,
)
from consensus.problems import Code, Problem, advised

_CORRECT: Final = "Switch to a corrected program with another label (`raftyard switch --machine`)"
_IF_ALL: Final = "If it fails on all voters: "


def program(label: str) -> str:
    """Return the words for the program with this label."""
    return f"the program {label!r}" if label else "the program without a label"


def needed_label(members: Members, answering: Collection[str]) -> str | None:
    """Return the label without which none of the ``answering`` members can continue its log."""
    if not members.keys() >= {*answering}:
        return None
    members = {name: members[name] for name in answering}
    if state_holders(members):
        return None
    progress = members[_furthest(members)]
    return None if progress.has_other_levels else progress.needed_label


def _furthest(members: Members) -> str:
    """Return a member with the newest state. Other members may need even earlier programs."""
    state = latest_state(members)
    return min(name for name, progress in members.items() if progress.state == state)


def problem(
    name: str,
    members: Members,
    voters: Collection[str],
    *,
    leads: bool,
    has_failed: bool = False,
    lacks_finish: bool = False,
) -> Problem | None:
    """Return why a member takes no commands, and how to continue.

    ``has_failed`` says that the last trial of the member's program has failed. ``lacks_finish``
    says that the rest of the group's log certainly has no Finish, and so no command that runs.
    """
    own = members[name]
    state = latest_state(members)
    if own.is_blocked and not state_holders(members):
        return _no_state(members, _way_back(members) if lacks_finish else "")
    if leads and own.has_other_levels:
        return _needs_migrated_state()
    if leads and own.is_blocked and own.needed_label != own.label:
        # It hands over if it can. A member behind its log is not blocked, but cannot take over.
        return _needs_program(name, own.needed_label)
    if own.is_blocked and own.state == state and own.needed_label != state.label:
        state = SwitchState(own.needed_label)  # the member has stopped before that step
    if own.label not in (state.label, state.next_label):
        return _label_differs(own.label, state, has_failed=has_failed)
    if state.next_label is not None:
        return _begun(state, members, voters)
    if state.is_migrating and not own.has_other_levels:
        text = f"commands wait until a majority has the migrations of {program(state.label)}"
        return Problem(Code.SWITCH_OPEN, text)
    if not own.has_reached(state):
        text = f"this member waits for the state of {program(state.label)} from the leader"
        return Problem(Code.SWITCH_OPEN, text)
    return None


def _label_differs(own_label: str, state: SwitchState, *, has_failed: bool) -> Problem:
    wanted = state.label if state.next_label is None else state.next_label
    reason = "which the group runs" if state.next_label is None else "to which a switch has begun"
    cause = f"this member has {program(own_label)}, so it runs no commands. Its data are intact"
    remedy = f"Start it with {program(wanted)}, {reason}"
    if not has_failed:
        remedy += ". Only if the group should run this program, deploy it with "
        remedy += "`raftyard switch --machine`"
    return advised(Code.LABEL_DIFFERS, cause, remedy=remedy)


def _no_state(members: Members, way_back: str) -> Problem:
    name = _furthest(members)
    if members[name].has_other_levels:
        return _needs_migrated_state(way_back)
    return _needs_program(name, members[name].needed_label, way_back)


def _needs_migrated_state(way_back: str = "") -> Problem:
    """Return the problem of a group whose log continues from the migrations of other members."""
    otherwise = way_back or (
        ". If a migration has failed, remove the cause and restart that member. As a last resort, "
        "restore a backup, which loses later commands"
    )
    return advised(
        Code.SWITCH_OPEN,
        "no member that answers has the group's migrated state",
        remedy=f"Start the members that are down{otherwise}",
    )


def _needs_program(name: str, label: str, way_back: str = "") -> Problem:
    """Return the problem of a group that continues only when a member has this label."""
    return advised(
        Code.LABEL_DIFFERS,
        "no member that answers can apply the rest of the log. Nothing is lost",
        remedy=f"Start {name} with {program(label)}, and follow its status, or its log if it halts"
        + way_back,
    )


def _begun(state: SwitchState, members: Members, voters: Collection[str]) -> Problem:
    target = program(state.next_label or "")
    trials = {name: each.trial for name, each in members.items() if each.state == state}
    failed = sorted(name for name in trials if trials[name] == Trial.FAILED)
    if failed and Trial.PASSED not in trials.values():
        text = f"commands wait, because the trial of {target} has failed on {', '.join(failed)}"
        return advised(Code.SWITCH_OPEN, text, failed, remedy="Follow their status")
    has_majority = leading_label(members, voters) == state.next_label
    if has_majority and Trial.RUNNING in trials.values():
        return Problem(Code.SWITCH_OPEN, f"commands wait for the trial of {target}")
    restarted = {name for name, each in members.items() if each.label == state.next_label}
    waiting = sorted(members.keys() - restarted)
    remedy = f"Restart {', '.join(waiting) or 'a majority of the voters'} with that program"
    if not state.is_migrating:
        remedy += f", or {_abort(state.label)}"
    if voters and (learners := ", ".join(sorted(restarted.difference(voters)))):
        remedy += f". Learners ({learners}) do not count, and are promoted only afterwards"
    cause = f"commands wait for the switch to {target}"
    return advised(Code.SWITCH_OPEN, cause, waiting, remedy=remedy)


def _abort(former_label: str) -> str:
    return f"run `raftyard switch --abort` and start them with {program(former_label)}"


def stalled(leader: str, label: str, lagging: Collection[str], absent: Collection[str]) -> Problem:
    """Return the problem of a leader that needs voters to which it cannot send its state."""
    start_absent = f"{', '.join(absent)}, or start " if absent else ""
    return advised(
        Code.SWITCH_OPEN,
        f"commands wait, because only {program(label)} can send the state to {', '.join(lagging)}",
        lagging,
        remedy=f"Start {start_absent}{leader} with {program(label)} and follow its status",
    )


def trial_failed(cause: str, members: Members) -> Problem:
    """Return the problem of a member whose trial has failed."""
    state = latest_state(members)
    remedy = f"Start the members with a corrected program, or {_abort(state.label)}"
    if state.is_migrating:
        remedy = f"{_CORRECT}{_way_back(members)}"
    text = f"the trial has failed, and has changed no data: {cause}"
    return advised(Code.MIGRATION_FAILED, text, remedy=remedy)


def lacks_resources(cause: str) -> str:
    """Return the cause of a failed trial whose migration may be correct."""
    return f"{cause}. --trial-timeout 0 (trial_timeout_s=0) omits the trial"


def trial_omitted(cause: str) -> Problem:
    """Return the warning of a member whose trial cannot begin."""
    return Problem(Code.SWITCH_OPEN, f"the migrations are not tried, because {cause}")


def migration_failed(cause: str, members: Members) -> Problem:
    """Return the problem of a migration that has failed after Migrate."""
    return advised(Code.MIGRATION_FAILED, cause, remedy=f"{_IF_ALL}{_CORRECT}{_way_back(members)}")


def migration_failed_here(cause: str, sources: Collection[str]) -> Problem:
    """Return the problem of a migration that the group has. ``sources`` have its state."""
    remedy = "The group has run it before. Remove the cause on this host, and restart the member"
    if sources:
        remedy = f"It has succeeded on {', '.join(sources)}, so this member takes that state. "
        remedy += "Start or replace a member that is down"
    return advised(Code.MIGRATION_FAILED, cause, remedy=remedy)


def failed_in_replay(index: int) -> str:
    """Return why a replay cannot pass a step."""
    return (
        f"a migration before index {index} has failed in this replay, but not in the group. It may "
        "need a setting or a file of the members' hosts"
    )


def migration_ends_members(label: str, path: str) -> str:
    """Return the advice of a member whose last run has ended in a migration after Migrate."""
    return (
        "the last run has ended in a migration. If that happens on all members, the group has run "
        f"no command since {path} was saved. To return to {program(label)}, copy that backup, "
        "and restore all members from the copy"
    )


def has_migrated(members: Members) -> str:
    """Return why the group cannot simply return to its former program."""
    label = latest_state(members).label
    return (
        f"the group has taken {program(label)}, which may have changed stored values. "
        f"{_CORRECT}{_way_back(members)}"
    )


def _way_back(members: Members) -> str:
    """Return a further sentence if a member has kept a backup."""
    holders = backup_holders(members)
    if not holders:
        return ""
    holder = members[holders[0]]
    return (
        f". To return to {program(holder.backup_label)} without loss, copy {holder.backup_path} "
        f"from {holders[0]}, and restore all members from that copy"
    )


def has_label(state: SwitchState) -> str:
    """Return why no switch to the group's own label begins."""
    text = f"the group has {program(state.label)} already"
    if state.next_label is not None:
        return f"{text}. To keep it, run `raftyard switch --abort`"
    if state.is_migrating:
        text += ", and its migrations have not ended; see `raftyard status`"
    return f"{text}. Give a changed program another label"


def not_saved(voters: Collection[str], timeout_s: float) -> str:
    """Return why Begin has not succeeded in time."""
    return (
        f"{', '.join(voters)} did not save the state within {round(timeout_s, 1):g} s. Start a "
        "member that is down, or allow more time for a large state with --timeout"
    )
