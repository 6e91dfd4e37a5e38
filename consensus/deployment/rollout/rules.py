"""The rules of a rollout, as pure functions.

In a *rollout*, members restart one at a time with a new *label* (build ID), and the group switches
to it automatically. A restarted member *takes part*: it checks its program and tries the
migrations, and is then *prepared*. Meanwhile the voters with the old label keep *serving*, that is,
applying commands. Once a majority is prepared, the leader logs Begin, which pauses commands. The
new program gets the state from a *source*: a voter that has every applied command. Abort cancels a
Begin.

A member is *answering* if it has recently responded to the leader, and otherwise *silent*. It is
*current* while its label is the group's. ``docs/project/DEPLOYMENT_PROTOCOL.md`` has the numbered
invariants.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from consensus.deployment.switch.rules import (
    Levels,
    Members,
    SwitchState,
    Trial,
    backup_holders,
    droppable_after,
    latest_state,
    leading_label,
)
from consensus.problems import Code
from consensus.problems.codes import NEEDS_LOG_CODES
from consensus.quorum import is_quorum
from consensus.storage.program_record import PreparationNote

NEVER: Final = -1
"""An index before all steps."""
OBSTRUCTING_CODES: Final = (Code.STATE_DIFFERS, *NEEDS_LOG_CODES)
"""Problems with which a serving voter's state may be wrong or incomplete."""


class Preparation(enum.StrEnum):
    """How far a member has prepared its program."""

    NONE = ""
    """The member takes no part."""
    RUNNING = "running"
    PREPARED = "prepared"
    FAILED = "failed"
    ABORTED = "aborted"
    """Shown only in the status. The member reports ``PREPARED``, and counts for another Begin."""


class RolloutProgress(NamedTuple):
    """A member's report on rollouts, sent even without ``auto_switch``. Only append fields.

    Args:
        preparation: its ``Preparation``.
        began_index: the group's commit index at the beginning of that preparation.
        is_new: it has never been current, so it has not checked the program with the group's data.
        has_release: true in every published report. Only release 0.12 reads it.
        is_paused: it waits before a command, for a vote or on request.
        problem_code: the code of one of its problems in ``OBSTRUCTING_CODES``, or "".
        abort_cause, aborted_begin: why it has last proposed Abort, and the index of that Begin.
        needed_levels: while it serves or waits for Finish, the migrations that a program needs for
            its data.
    """

    preparation: str = Preparation.NONE
    began_index: int = NEVER
    is_new: bool = False
    has_release: bool = False
    is_paused: bool = False
    problem_code: str = ""
    abort_cause: str = ""
    aborted_begin: int = 0
    needed_levels: Levels = ()


class Group(NamedTuple):
    """What one member knows about its group.

    Args:
        switches: the last progress of each member that has reported, also if it is down.
        rollouts: the progress of the members that answer the leader, and have reported.
        everyone: the members that could have applied the end of the log; see ``droppable_after``.
        earlier_labels: labels that the group has moved on from. Only messages use them.
    """

    switches: Members
    rollouts: Mapping[str, RolloutProgress]
    voters: Collection[str]
    everyone: Members
    earlier_labels: Collection[str] = ()

    @property
    def state(self) -> SwitchState:
        return latest_state(self.switches)

    @property
    def answering_voters(self) -> list[str]:
        return sorted(name for name in self.voters if name in self.rollouts)

    @property
    def silent_voters(self) -> list[str]:
        return sorted(name for name in self.voters if name not in self.rollouts)

    @property
    def silent_members(self) -> list[str]:
        """The members that do not answer, except removed ones, which cannot be restarted."""
        known = self.everyone.keys() & self.switches.keys()
        return sorted({*self.voters, *known} - self.rollouts.keys())

    @property
    def has_state(self) -> bool:
        """Whether an answering voter has the latest state. A learner could not send that state."""
        return any(self.switches[name].has_reached(self.state) for name in self.answering_voters)

    def is_majority(self, voters: Collection[str]) -> bool:
        return is_quorum(len(voters), len(self.voters))

    def holders(self, label: str) -> list[str]:
        """Return the answering voters that run ``label`` and have the group's latest state."""
        state = self.state
        return [
            name
            for name in self.answering_voters
            if self.switches[name].label == label and self.switches[name].has_reached(state)
        ]


# -- one member's preparation ------------------------------------------------------------------


def has_new_label(label: str, note: PreparationNote | None, *, was_current: bool) -> bool:
    """Return whether a member's label is new to it, as a rollout requires (invariant 11).

    ``was_current`` says that the member last served under this label. A ``note`` from an earlier
    preparation of the label takes precedence, because replaying the log can make a member current
    for a moment.
    """
    return not was_current or (note is not None and note.label == label)


def is_overtaken(state: SwitchState, note: PreparationNote, *, was_current: bool) -> bool:
    """Return whether the group has moved to another label since a member began to prepare.

    Such a member no longer takes part. A member that last served under the group's label
    (``was_current``) is never overtaken, even if its ``note`` names an earlier label. It may have
    written that note while it was blocked, and did not know the later steps.
    """
    return note.group_label != state.label and not was_current


def takes_part(label: str, state: SwitchState) -> bool:
    """Return whether the group's state lets a member with ``label`` take part in a rollout.

    It does not if the group has that label already, or a manual switch has begun.
    """
    return label != state.label and not is_operators_switch(state)


def is_operators_switch(state: SwitchState) -> bool:
    """Return whether a manual switch has begun, and has not reached Migrate or Abort."""
    return state.next_label is not None and not state.is_automatic


def stop_renews(preparation: Preparation, state: SwitchState) -> bool:
    """Return whether a clean shutdown makes the next preparation count as new (invariant 14).

    Only a new preparation allows another Begin after an Abort. A shutdown during the preparation or
    after Begin does not count, because a supervisor's startup timeout can cause it repeatedly.
    """
    return preparation is not Preparation.RUNNING and state.next_label is None


# -- Begin -------------------------------------------------------------------------------------


def serving_voters(group: Group) -> list[str]:
    """Return the voters that apply commands, or would without a switch."""
    holders = group.holders(group.state.label)
    return [name for name in holders if not group.rollouts[name].is_paused]


def obstructed_voters(group: Group) -> list[str]:
    """Return the voters whose state may be wrong, or cannot be saved (invariant 12).

    While there is one, no voter counts as prepared, because the switch would spread that state. A
    voter whose state differs counts whichever program it runs: after its restart with the new one,
    it could be the only voter that has every command.
    """
    serving = serving_voters(group)
    return [
        name
        for name in group.answering_voters
        if group.rollouts[name].problem_code == Code.STATE_DIFFERS
        or (
            name in serving
            and (group.switches[name].needs_log or group.rollouts[name].problem_code)
        )
    ]


def prepared_voters(label: str, group: Group) -> list[str]:
    """Return the answering voters that are prepared with a label.

    A new member has no data to check, so it counts only together with a voter that has checked the
    program against the group's data.
    """
    prepared = [
        name
        for name in group.answering_voters
        if group.switches[name].label == label
        and group.rollouts[name].preparation == Preparation.PREPARED
    ]
    is_checked = not all(group.rollouts[name].is_new for name in prepared)
    return prepared if is_checked and not obstructed_voters(group) else []


def is_anew(progress: RolloutProgress, state: SwitchState) -> bool:
    """Return whether a preparation has begun after the last Abort (invariant 14)."""
    return progress.began_index >= state.abort_index


def needs_restore(label: str, group: Group) -> bool:
    """Return whether ``label`` is the old label of an unfinished switch that has migrated data.

    Switching back to it could lose values, so the operator must restore a backup instead.
    """
    holders = backup_holders(group.switches) if group.state.is_migrating else []
    backups = [group.switches[name] for name in holders]
    return any(each.backup_label == label and each.needs_restore for each in backups)


def wanted_label(group: Group) -> str | None:
    """Return the label that a majority has prepared, if it may begin (invariants 13 to 15).

    ``due_label`` adds the last condition, that a source has the state.
    """
    state = group.state
    labels = {group.switches[name].label for name in group.answering_voters}
    if not is_operators_switch(state):
        for label in labels - {state.label, state.next_label}:
            voters = prepared_voters(label, group)
            prepared = [group.rollouts[name] for name in voters]
            is_renewed = any(is_anew(each, state) and not each.is_new for each in prepared)
            if group.is_majority(voters) and is_renewed and not needs_restore(label, group):
                return label
    return None


def due_label(group: Group) -> str | None:
    """Return the label for which the leader proposes Begin (invariant 13)."""
    label = wanted_label(group)
    if label is None:
        return None
    return label if has_source(label, group, prepared_voters(label, group)) else None


def has_source(label: str, group: Group, prepared: Collection[str]) -> bool:
    """Return whether a serving or ``prepared`` voter has every command that a member has applied.

    A voter whose preparation failed is no source, because its program may have rejected exactly the
    values that only it has. It has no veto either, or one full disk could block a release.
    """
    if serving_voters(group) or any(name in prepared for name in group.holders(label)):
        return True
    return droppable_after(label, group.everyone, prepared) > 0


# -- Abort -------------------------------------------------------------------------------------


class AbortCause(enum.Enum):
    """Why the group aborts an automatic Begin."""

    TRIALS_FAILED = enum.auto()
    NOT_SAVED = enum.auto()
    NO_MAJORITY = enum.auto()
    """So many voters have restarted with other programs that the label cannot have a majority."""
    NO_ANSWER = enum.auto()
    """The label has a majority only with voters that have not answered for the time limit."""
    NO_PROGRESS = enum.auto()


def has_next_majority(group: Group) -> bool:
    """Return whether a majority of the voters answers with the label of the open Begin."""
    return leading_label(group.switches, group.voters, group.rollouts) == group.state.next_label


def abort_cause(
    group: Group, *, is_stalled: bool, is_overdue: bool, unconfirmed: Collection[str] = ()
) -> AbortCause | None:
    """Return why the leader proposes Abort (invariant 15).

    ``is_stalled`` says that a receiver has made no progress for the time limit. ``is_overdue``
    says that ``has_next_majority`` has been false for that long.

    ``unconfirmed`` are the voters that have not reported to this leader lately. Like silent ones,
    they may have the new label: a new leader's copy of a report can be older than the restart that
    has led to Begin.
    """
    state = group.state
    sources = [group.switches[name] for name in group.holders(state.label)]
    if state.next_label is None or not state.is_automatic or not sources:
        return None
    answering = {name: group.switches[name] for name in group.answering_voters}
    receivers = [name for name, each in answering.items() if each.label == state.next_label]
    if not group.is_majority({*receivers, *group.silent_voters, *unconfirmed}):
        return AbortCause.NO_MAJORITY
    tried = [answering[name] for name in receivers]
    if tried and all(each.state == state and each.trial == Trial.FAILED for each in tried):
        return AbortCause.TRIALS_FAILED
    can_send = not all(source.error or source.needs_log for source in sources)
    if not (can_send or group.holders(state.next_label)):
        return AbortCause.NOT_SAVED
    if is_overdue:
        return AbortCause.NO_ANSWER
    return AbortCause.NO_PROGRESS if is_stalled else None


# -- readiness ---------------------------------------------------------------------------------


class Wait(enum.Enum):
    """Why a member that takes part is not ready."""

    FAILED = enum.auto()
    OBSTACLE = enum.auto()
    """A serving voter's state may be wrong, or cannot be saved."""
    NEEDS_RESTORE = enum.auto()
    ABORTED = enum.auto()
    HANDOVER = enum.auto()
    """An automatic Begin is open or due."""
    PREPARING = enum.auto()
    UNCHECKED = enum.auto()
    """The member is new, and no voter has checked its program with the group's data."""
    NO_SOURCE = enum.auto()
    SOURCE_PREPARING = enum.auto()
    """A majority is prepared, but the only voters with all commands are still preparing."""
    SILENT_VOTERS = enum.auto()
    OTHERS_PREPARING = enum.auto()
    LAST_SERVING = enum.auto()
    """Only one voter still serves, and others must restart before it may stop."""

    @property
    def is_failure(self) -> bool:
        """Whether the rollout cannot continue until an operator acts."""
        return self in _FAILURES


_FAILURES: Final = (Wait.FAILED, Wait.OBSTACLE, Wait.NEEDS_RESTORE, Wait.ABORTED)


def why_not_ready(name: str, group: Group) -> Wait | None:
    """Return why a member in a rollout must not report that it is ready (invariant 16).

    A supervisor stops the next member as soon as this one is ready, so that must be safe.
    """
    return _own_wait(name, group) or _wait_for_others(group.switches[name].label, group)


def _own_wait(name: str, group: Group) -> Wait | None:
    state = group.state
    own = group.rollouts[name]
    label = group.switches[name].label
    if own.preparation == Preparation.FAILED:
        return Wait.FAILED
    if state.next_label is not None or due_label(group) is not None:
        return Wait.HANDOVER
    if obstructed_voters(group):
        return Wait.OBSTACLE
    if own.preparation == Preparation.RUNNING:
        return Wait.PREPARING
    if needs_restore(label, group):
        return Wait.NEEDS_RESTORE
    if own.is_new and not prepared_voters(label, group):
        return Wait.UNCHECKED
    return None if is_anew(own, state) or wanted_label(group) == label else Wait.ABORTED


def _wait_for_others(label: str, group: Group) -> Wait | None:
    if group.is_majority(prepared_voters(label, group)):
        if wanted_label(group) != label:
            return Wait.ABORTED
        is_coming = has_source(label, group, preparing_voters(group))
        return Wait.SOURCE_PREPARING if is_coming else Wait.NO_SOURCE
    if group.silent_voters:
        return Wait.SILENT_VOTERS
    if preparing_voters(group):
        return Wait.OTHERS_PREPARING
    if not group.has_state:
        return Wait.NO_SOURCE  # no further restart with this label would supply the state
    # Without a serving voter, or before Finish, commands wait whichever member stops next.
    has_last = len(serving_voters(group)) == 1 and not group.state.is_migrating
    return Wait.LAST_SERVING if has_last and idle_voters(label, group) else None


def may_join_later(label: str, group: Group) -> bool:
    """Return whether a new learner is ready, although it gets its state only after the switch."""
    is_awaited = group.state.next_label is None and bool(prepared_voters(label, group))
    return is_awaited and _wait_for_others(label, group) is None


def preparing_voters(group: Group) -> list[str]:
    """Return the answering voters whose preparation runs."""
    voters = group.answering_voters
    return [name for name in voters if group.rollouts[name].preparation == Preparation.RUNNING]


def kept_voters(label: str, group: Group) -> list[str]:
    """Return the voters that never left ``label``, if the others are enough to roll back to it.

    They missed the last rollout. A restart would not prepare them (invariant 11), so waiting for
    them would force the operator to deploy the release that is being rolled back.
    """
    kept = [
        name
        for name in group.answering_voters
        if group.switches[name].label == label and not group.rollouts[name].preparation
    ]
    return kept if group.is_majority({*group.voters} - {*kept}) else []


def can_discard_migrations(label: str, group: Group) -> bool:
    """Return whether a majority for ``label`` can replace an unfinished switch.

    That majority must exclude the serving voters, whose migrations are then discarded.
    """
    others = {*group.voters} - {*serving_voters(group), *kept_voters(label, group)}
    return group.state.is_open and group.is_majority(others)


def idle_voters(label: str, group: Group) -> list[str]:
    """Return the voters that must restart before the last serving voter stops."""
    done = {*prepared_voters(label, group), *kept_voters(label, group)}
    return sorted({*group.voters} - {*serving_voters(group)} - done)


def is_stranded(name: str, group: Group) -> bool:
    """Return whether others serve, and no switch or rollout leads to this member's label.

    If a rolling restart continued with that program, nobody would be left to apply commands.
    """
    label, state = group.switches[name].label, group.state
    if group.rollouts[name].preparation or not takes_part(label, state):
        return False
    is_awaited = label == state.next_label or bool(prepared_voters(label, group))
    return bool(serving_voters(group)) and not is_awaited


def needs_restart(name: str, group: Group) -> bool:
    """Return whether a member that takes part stays unready until an operator restarts a voter."""
    wait = why_not_ready(name, group)
    if wait is Wait.LAST_SERVING:
        idle = idle_voters(group.switches[name].label, group)
        return any(group.switches[voter].label != group.state.label for voter in idle)
    if wait is not Wait.NO_SOURCE or group.silent_members or preparing_voters(group):
        return False
    return all(
        group.switches[voter].is_blocked or group.rollouts[voter].preparation == Preparation.FAILED
        for voter in group.voters
    )


def ends_start(name: str, group: Group, *, is_repeated: bool, is_stuck: bool = False) -> bool:
    """Return whether a member should exit, so that its supervisor reports a failed startup.

    The supervisor then restarts it repeatedly, so it keeps running if the others need its vote.

    Args:
        is_repeated: an earlier process has already exited during this preparation. After an Abort,
            such a member keeps running, because only a clean shutdown renews the preparation.
        is_stuck: ``needs_restart`` has been true for some time. This too causes only one exit,
            because the group needs the member's vote while the other voter restarts.
    """
    if not group.rollouts[name].preparation:
        return is_stranded(name, group) and _can_spare(name, group)
    wait = why_not_ready(name, group)
    if wait is None or not (wait.is_failure or is_stuck):
        return False
    if is_repeated and (is_stuck or wait is Wait.ABORTED):
        return False
    return _can_spare(name, group) if serving_voters(group) else not is_repeated


def _can_spare(name: str, group: Group) -> bool:
    """Return whether a quorum of answering voters would remain if the member ``name`` exited.

    Voters that may exit too do not count. With voters a, b and c, the group cannot spare a if:

    - b is still checking its new program or trying its migrations, or has failed at that;
    - a and b are both *stranded*: they run v2 while c serves v1, and no switch or rollout leads to
      v2.

    The answer is always False from a Begin until the group takes the new label or aborts.
    """
    staying = [
        voter
        for voter in group.answering_voters
        if voter != name
        and group.rollouts[voter].preparation not in (Preparation.RUNNING, Preparation.FAILED)
        and not (is_stranded(name, group) and is_stranded(voter, group))
    ]
    return group.is_majority(staying) and group.state.next_label is None
