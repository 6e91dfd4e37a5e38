"""What a member says during a switch, or if its program has another label than its group."""

from __future__ import annotations

import shlex
from collections.abc import Collection

from consensus.group.switch.rules import Members, SwitchState, latest_state
from consensus.problems import Code, Problem


def program(label: str) -> str:
    """Return the words for the program with this label."""
    return f"the program {label!r}" if label else "the program without a label"


def problem(name: str, members: Members, *, leads: bool) -> Problem | None:
    """Return why a member takes no commands, and how to continue."""
    own = members[name]
    state = latest_state(members)
    if own.is_blocked and not any(other.has_reached(state) for other in members.values()):
        return _no_state(state, members)
    if leads and own.is_blocked and own.needed_label != own.label:
        # It hands over if it can. A member behind its log is not blocked, but cannot take over.
        return _needs_program(name, own.needed_label)
    if own.is_blocked and own.state == state and own.needed_label != state.label:
        state = SwitchState(own.needed_label)  # the member has stopped before that step
    if own.label not in (state.label, state.next_label):
        return _label_differs(own.label, state)
    if state.next_label is not None:
        return _begun(state.next_label, members)
    if state.is_migrating:
        return Problem(
            Code.SWITCH_OPEN,
            f"commands wait for the migrations of {program(state.label)}. If a migration has "
            "failed, no other remedy applies: switch to a corrected program with another label",
        )
    if not own.has_reached(state):
        text = f"this member waits for the state of {program(state.label)} from the leader"
        return Problem(Code.SWITCH_OPEN, text)
    return None


def _label_differs(own_label: str, state: SwitchState) -> Problem:
    wanted = state.label if state.next_label is None else state.next_label
    reason = "which the group runs" if state.next_label is None else "to which a switch has begun"
    return Problem(
        Code.LABEL_DIFFERS,
        f"this member has {program(own_label)}, so it runs no commands. Its data are intact. "
        f"Start it with {program(wanted)}, {reason}. Only if this member has the program that "
        f"the group should run next, run `raftyard switch {shlex.quote(own_label)}`",
    )


def _no_state(state: SwitchState, members: Members) -> Problem:
    """Name the member with the newest state. Other members may need even earlier programs."""
    name = min(name for name, progress in members.items() if progress.state == state)
    return _needs_program(name, members[name].needed_label)


def _needs_program(name: str, label: str) -> Problem:
    """Return the problem of a group that continues only when a member has this label."""
    return Problem(
        Code.LABEL_DIFFERS,
        f"no member that answers can apply the rest of the log. Nothing is lost. Start {name} "
        f"with {program(label)}, and follow its status",
    )


def _begun(next_label: str, members: Members) -> Problem:
    waiting = sorted(name for name, progress in members.items() if progress.label != next_label)
    return Problem(
        Code.SWITCH_OPEN,
        f"commands wait for the switch to {program(next_label)}. Restart "
        f"{', '.join(waiting) or 'a majority of the voters'} with that program, or run "
        "`raftyard switch --abort`",
        waiting,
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
        f"{', '.join(voters)} did not save the state within {timeout_s:g} s. Start a member that "
        "is down, or allow more time for a large state"
    )
