"""The rules of a switch, as pure functions.

A *switch* changes the group's *label*, the build ID of its program, through log entries called
*steps*. Begin pauses commands. The *handover* then sends the old program's state from a *source* to
the members with the new label, which run a *trial* (dry run) of the migrations. Migrate changes the
label for good, the migrations run, and Finish resumes commands. Abort cancels a Begin.

To *pass* an entry is to apply or drop it, and a member that may do neither is *blocked*. A member
is *answering* if it has recently responded to the leader. Its *levels* say how far its machines
have been migrated.

``docs/project/DEPLOYMENT_PROTOCOL.md`` explains the protocol and the numbered invariants.

The functions of states and steps keep the members' states equal, so they must give the same result
on each member and in each release. The functions of the members' progress decide when a step is
proposed. They must stay safe if that progress is out of date.
"""

from __future__ import annotations

import enum
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from consensus.quorum import is_quorum


class Action(enum.StrEnum):
    """The kinds of steps."""

    BEGIN = "begin"
    ABORT = "abort"
    MIGRATE = "migrate"
    FINISH = "finish"
    ADOPT = "adopt"
    """Gives a new or restored group its leader's label, like Begin and Migrate in one step.

    Before the retry of a migration, it announces the leader's levels instead. It takes effect only
    directly after the entry that it names, so that those levels are still accurate.
    """
    KEEP = "keep"
    """Decides against dropping unapplied commands (invariant 8). It needs release 0.8."""
    NAME = "name"
    """Gives an unlabelled group the default label that all members have. It needs release 0.13."""


class MigrationLevel(NamedTuple):
    """How far a machine has been migrated: its active version, and its number of SQL scripts."""

    machine: str
    version: int
    scripts: int

    @property
    def is_initial(self) -> bool:
        """Whether this is the lowest level: version 1, without SQL scripts."""
        return (self.version, self.scripts) == (1, 0)


Levels = tuple[MigrationLevel, ...]


def lacks_migration(own: Levels, other: Levels) -> bool:
    """Return whether ``other`` has a migration that ``own`` lacks, in a machine that both have."""
    by_machine = {level.machine: level for level in own}
    pairs = [(by_machine[each.machine], each) for each in other if each.machine in by_machine]
    return any(one.version < two.version or one.scripts < two.scripts for one, two in pairs)


class SwitchStep(NamedTuple):
    """An entry of the log that changes the ``SwitchState``.

    Args:
        label: the label to which the switch leads.
        after: the index of the step before. For ``ADOPT``, it is the index of the entry before.
        layout: for ``MIGRATE``, the hash of the layout of the leader's stored state. A leader of
            release 0.5.0 logs none.
        levels: the leader's, for invariant 6. A leader before release 0.7 logs none.
        is_automatic: for ``BEGIN``, no operator has asked for it.
        drops_after: for ``BEGIN``, the commands and steps after this index have no effect; or 0.
        is_recorded: for ``ABORT``, store its index as ``SwitchState.abort_index``.

    The last three fields are set only after the group has activated release 0.8.
    """

    action: Action
    label: str
    after: int
    layout: str = ""
    levels: Levels = ()
    is_automatic: bool = False
    drops_after: int = 0
    is_recorded: bool = False

    def decides(self, promise: int) -> bool:
        """Return whether this step decides if unapplied commands are dropped (invariant 8).

        ``promise`` is the index of the step after which the members promised to wait for that
        decision.
        """
        return self.after == promise and (self.action is Action.KEEP or self.drops_after > 0)


class Kind(enum.Enum):
    """The kinds of entries other than steps."""

    COMMAND = enum.auto()
    """A call, the run of a timer, or an expiry."""
    MIGRATION = enum.auto()
    """A script or a migration that the leader has proposed after Migrate."""
    FRAMEWORK = enum.auto()
    """A failure vote or a clock correction. It runs no code of the program."""


class SwitchState(NamedTuple):
    """The group's label and the progress of its switch, as replicated state.

    Args:
        label: the label of the program that may use the machines' states.
        next_label: the label that Begin has named, until Migrate or Abort.
        is_migrating: whether Finish has yet to follow the last Migrate.
        step_index: the index of the last step that had an effect.
        is_automatic: whether the group itself has begun the switch to ``next_label``.
        abort_index: the index of the last Abort since the activation of release 0.8, or 0.
    """

    label: str = ""
    next_label: str | None = None
    is_migrating: bool = False
    step_index: int = 0
    is_automatic: bool = False
    abort_index: int = 0

    def fields(self) -> tuple[Any, ...]:
        """Return the fields for a snapshot or a report, without trailing defaults."""
        if self.is_automatic or self.abort_index:
            return tuple(self)
        return self.label, self.next_label, self.is_migrating, self.step_index

    @property
    def is_open(self) -> bool:
        """Whether a switch is under way, so that commands are paused."""
        return self.next_label is not None or self.is_migrating

    @property
    def awaits_finish(self) -> bool:
        """Whether migrations run, and Finish would have an effect."""
        return self.is_migrating and self.next_label is None

    @property
    def target(self) -> str | None:
        """The label to which an open switch leads."""
        return self.label if self.awaits_finish else self.next_label

    def after(self, step: SwitchStep, index: int) -> SwitchState:
        """Return the state after applying ``step`` at ``index``.

        A step that does not name its actual predecessor has no effect, so a delayed or duplicate
        step is harmless (invariant 5).
        """
        expected = index - 1 if step.action is Action.ADOPT else self.step_index
        if step.after != expected:
            return self
        stepped = self._replace(next_label=None, step_index=index, is_automatic=False)
        match step.action:
            case Action.BEGIN if step.label != self.label:
                return stepped._replace(next_label=step.label, is_automatic=step.is_automatic)
            case Action.ABORT if step.label == self.next_label:
                return stepped._replace(abort_index=index) if step.is_recorded else stepped
            case Action.MIGRATE if step.label == self.next_label:
                return stepped._replace(label=step.label, is_migrating=True)
            case Action.ADOPT:
                return stepped._replace(label=step.label, is_migrating=True)
            case Action.NAME if not (self.label or self.is_open):
                return stepped._replace(label=step.label)
            case Action.FINISH if self.awaits_finish:
                return stepped._replace(is_migrating=False)
            case Action.KEEP if not self.is_open:
                return stepped
        return self

    def drops(self, kind: Kind, *, has_label: bool) -> bool:
        """Return whether an entry is dropped instead of applied in this state (invariant 2).

        ``has_label`` says that its proposer had the group's label.
        """
        if kind is Kind.FRAMEWORK:
            return False
        if not has_label or self.next_label is not None:
            return True
        return self.is_migrating != (kind is Kind.MIGRATION)


def may_apply(own_label: str, state: SwitchState, kind: Kind, *, has_label: bool) -> bool:
    """Return whether a member may pass an entry that is not a step (invariant 1)."""
    runs_no_code = kind is Kind.FRAMEWORK or state.drops(kind, has_label=has_label)
    return runs_no_code or own_label == state.label


def may_save(own_label: str, state: SwitchState) -> bool:
    """Return whether a member may save or send its state (invariant 3)."""
    return own_label == state.label


def may_pass_step(own_label: str, before: SwitchState, after: SwitchState) -> bool:
    """Return whether a member may pass the step between two states (invariant 4)."""
    return after.label in (before.label, own_label)


def has_leaders_layout(own_layout: str, step: SwitchStep) -> bool:
    """Return whether a member's state has the same attributes and fields as the leader's.

    Otherwise the new program would load different values on the two members (invariant 4).
    """
    return step.layout in ("", own_layout)


def named_levels(action: Action, state: SwitchState, own: Levels) -> Levels:
    """Return the levels that a leader puts into its next step, for others to match (invariant 6).

    The first Migrate of a switch has none. If levels differ at that point, commands have run on
    both states, and only an operator knows which state is right.
    """
    if action is Action.FINISH:
        return tuple(level for level in own if not level.is_initial)
    return own if action in (Action.MIGRATE, Action.ADOPT) and state.is_migrating else ()


def has_leaders_levels(own: Levels, step: SwitchStep) -> bool:
    """Return whether a member's levels fit those that the leader put into a step (invariant 6).

    Finish allows a member to be ahead, and Adopt allows it to be behind. The comparison uses the
    step rather than the member's program, which may have gained migrations since.
    """
    is_further = step.action is not Action.FINISH and lacks_migration(step.levels, own)
    is_behind = step.action is not Action.ADOPT and lacks_migration(own, step.levels)
    return not (is_further or is_behind)


class Trial(enum.StrEnum):
    """How far a member has tried the migrations of the next program."""

    NONE = ""
    """The member has another label or no migrations, or is blocked."""
    RUNNING = "running"
    PASSED = "passed"
    FAILED = "failed"
    """Also reported by a blocked member whose program has rejected the handed-over state."""
    OMITTED = "omitted"


TableDigests = tuple[str, str, str]
"""The name of a table, and its digests before and after a row migration."""


class SwitchProgress(NamedTuple):
    """What a member tells the others.

    It is sent by position, so only append fields. Earlier releases ignore further fields, and the
    fields that they do not send have their defaults here.

    Args:
        label: the label of its program. Any restart can change it, so it proves nothing about a
            member that does not answer.
        state: the state that it has applied. It can go back after a crash, until the replay ends.
        is_blocked: it cannot pass its next entry, or has stored a snapshot without loading it. Its
            machines may then be missing commands, even if ``state`` is the latest.
        is_saved: a restart runs no command before the Begin of ``state``. If all members restarted
            with the next program before that, none could reach Begin.
        error: why the state of that Begin cannot be saved. It ends the wait for ``is_saved``.
        needed_label: the label of the program with which a blocked member could continue. It is
            older than the group's label if the member has missed a switch.
        trial: its ``Trial`` for the Begin of ``state``. An earlier trial has seen other data.
        has_loaded_begin: it has the next label, and has loaded a state that was saved at a Begin.
            Such a leader is preferred, because Migrate imposes its layout on the others.
        opened_ms: the earliest time at which it has seen commands wait, or 0. No rule uses it.
        backup_path, backup_label, needs_restore: its kept backup; see ``BackupNote``. They are
            cleared before a command runs, because a restore would lose that command.
        levels: after Migrate, those of its state on disk. Levels in memory would not survive a
            crash (invariant 7).
        levels_index: an index at which it had those levels, or 0 if it has loaded them. Without
            it, a member that is only behind would conclude that its own migration has failed.
        has_other_levels: it is blocked by invariant 6, so another program would not help it.
        can_receive: true in every published report. Only release 0.12 reads it.
        needs_log: it is current, but a snapshot would lose data or keep a state that may be wrong.
            It is no source then, because a receiver could not recover the data from the log.
        handover_bytes: how much it has received and read in a handover. Only a new maximum counts
            as progress, so that a receiver that keeps crashing cannot delay the Abort.
        answering: while it leads, the members that answer it. Followers cannot observe that.
        tried_index: after Migrate, ``levels`` has the outcome of each migration up to this index.
            An earlier Adopt could discard the only attempt that has succeeded.
        state_index: it is blocked, and has the machines' states of this index; otherwise 0.
        applied_max: it is blocked, and has never applied a later command. After a crash, this can
            exceed ``state_index``. None means unknown, and forbids dropping commands.
        promise: the step after which it has promised to wait for a decision (invariant 8). The
            promise is on disk first, so that a restart cannot invalidate ``applied_max``.
        tables: the results of the row migrations in ``trial``. They stay in the report if a
            difference fails that trial, so that the other member notices the difference too.
        default_label: it runs without a label, and would have this one; see ``adoption``.
    """

    label: str = ""
    state: SwitchState = SwitchState()
    is_blocked: bool = False
    is_saved: bool = False
    error: str = ""
    needed_label: str = ""
    trial: str = Trial.NONE
    has_loaded_begin: bool = False
    opened_ms: int = 0
    backup_path: str = ""
    backup_label: str = ""
    needs_restore: bool = False
    levels: Levels = ()
    levels_index: int = 0
    has_other_levels: bool = False
    can_receive: bool = False
    needs_log: bool = False
    handover_bytes: int = 0
    answering: Sequence[str] = ()
    tried_index: int | None = None
    state_index: int = 0
    applied_max: int | None = None
    promise: int | None = None
    tables: Sequence[TableDigests] = ()
    default_label: str = ""

    @property
    def awaits_trial(self) -> bool:
        """Whether the member's trial rules out Migrate, because it is running or has failed."""
        return self.trial in (Trial.RUNNING, Trial.FAILED)

    @property
    def has_passed(self) -> bool:
        """Whether its trial has passed. In a rollout without migrations, its check is enough."""
        is_checked = self.state.is_automatic and self.label == self.state.next_label
        return self.trial == Trial.PASSED or (is_checked and self.trial == Trial.NONE)

    @property
    def must_save(self) -> bool:
        """Whether the member has yet to save its state after Begin.

        Even a member that is blocked at Migrate must, because all other copies may have been lost.
        """
        return self.state.next_label is not None and not (self.is_saved or self.error)

    def has_reached(self, state: SwitchState) -> bool:
        """Return whether the member has applied the log up to ``state``, and is not blocked."""
        return self.state == state and not self.is_blocked

    def has_refused(self, begun: SwitchState) -> bool:
        """Return whether the member's program has rejected the state from the handover."""
        return self.state == begun and self.is_blocked and self.trial == Trial.FAILED

    def is_source(self, state: SwitchState) -> bool:
        """Return whether the member can send its data at ``state`` to one with another label."""
        is_intact = self.label == state.label and self.has_reached(state) and not self.needs_log
        return is_intact and (state.next_label is None or self.is_saved)


Members = Mapping[str, SwitchProgress]


def latest_state(members: Members) -> SwitchState:
    """Return the newest state that any member has applied."""
    states = [progress.state for progress in members.values()]
    return max(states, key=lambda state: state.step_index)


def state_holders(members: Members) -> list[str]:
    """Return the members that have applied the latest step, and are not blocked."""
    state = latest_state(members)
    return sorted(name for name, progress in members.items() if progress.has_reached(state))


def leading_label(members: Members, voters: Collection[str], answering: Collection[str]) -> str:
    """Return the label with which the group continues: the next one once a majority runs it.

    A voter that is down does not count, because it may come back with the old program.
    """
    state = latest_state(members)
    labels = [members[name].label for name in voters if name in members and name in answering]
    if state.next_label is not None and is_quorum(labels.count(state.next_label), len(voters)):
        return state.next_label
    return state.label


def fails_trial(label: str, state: SwitchState, *, is_rejected: bool) -> bool:
    """Return whether a member's trial counts as failed without being run (invariant 9).

    ``is_rejected`` says that its check or its preparation has failed. A member that restarts with
    the state of Begin needs no handover, so nothing else would keep it from proposing Migrate. An
    operator's Begin may have been forced, and overrides the check.
    """
    return is_rejected and state.is_automatic and label == state.next_label


def may_migrate(
    leader: str, members: Members, voters: Collection[str], answering: Collection[str]
) -> bool:
    """Return whether a leader proposes Migrate, which cannot be undone (invariant 9).

    In a manual switch, a voter counts only when its trial has ended, because the trial may kill it.
    In a rollout, it has already survived the trial of its preparation.
    """
    state = latest_state(members)
    own = members[leader]
    trying = [name for name in members if members[name].trial == Trial.RUNNING]
    counted = answering if state.is_automatic else {*answering}.difference(trying)
    has_majority = leading_label(members, voters, counted) == state.next_label
    is_prepared = own.label == state.next_label and own.has_reached(state)
    return has_majority and is_prepared and not own.awaits_trial


def runs_without_label(members: Members) -> bool:
    """Return whether the group has no label, and a member runs its commands without one."""
    state = latest_state(members)
    has_server = any(members[name].label == "" for name in state_holders(members))
    return has_server and not (state.label or state.is_open)


def may_name(label: str, reporting: Members, names: Collection[str]) -> bool:
    """Return whether the leader proposes Name. ``names`` are all members, including learners.

    A member that needs its log may have to replay it with other code, which a label would forbid.
    """
    return runs_without_label(reporting) and all(
        name in reporting
        and reporting[name].default_label == label
        and not (reporting[name].needs_log or reporting[name].is_blocked)
        for name in names
    )


def differing_tables(name: str, answering: Members) -> list[tuple[str, str]]:
    """Return the members that have converted a table differently, each with that table.

    A difference fails the trial of ``name`` (invariant 17). Tables that differed before the
    migration do not count, because the new release may be the one that repairs them.
    """
    own = answering[name]
    results = {(table, before): after for table, before, after in own.tables}
    return sorted(
        (other, table)
        for other, progress in answering.items()
        if progress.state == own.state
        for table, before, after in progress.tables
        if results.get((table, before), after) != after
    )


def have_equal_tables(leader: str, answering: Members) -> bool:
    """Return whether the results of the row migrations allow Migrate (invariant 17).

    ``answering`` must omit members whose log is missing Begin. Like blocked members, they may need
    a snapshot, which this leader can send only after Migrate.
    """
    own = answering[leader]
    is_awaited = any(
        progress.state != own.state or progress.trial == Trial.RUNNING
        for progress in answering.values()
        if progress.label == own.label and not progress.is_blocked
    )
    return not own.tables or not (is_awaited or differing_tables(leader, answering))


def _migrating_voters(state: SwitchState, members: Members, voters: Collection[str]) -> Members:
    """Return the voters that can run the migrations of the switch that ``state`` describes.

    They have its label, have applied the log up to its last step, and are not blocked.
    """
    return {
        name: progress
        for name, progress in members.items()
        if name in voters and progress.label == state.label and progress.has_reached(state)
    }


def may_finish(
    state: SwitchState, levels: Levels, members: Members, voters: Collection[str]
) -> bool:
    """Return whether a majority has saved its migrations up to ``levels`` (invariant 7).

    A voter with a Raftyard release that reports no levels counts as having saved them.
    """
    holders = [
        name
        for name, progress in _migrating_voters(state, members, voters).items()
        if not lacks_migration(progress.levels, levels)
    ]
    return is_quorum(len(holders), len(voters))


def may_adopt(
    name: str, state: SwitchState, index: int, answering: Members, voters: Collection[str]
) -> bool:
    """Return whether the leader may retry a failed migration, which it announces with Adopt.

    The other voters must first report the outcome of their attempts up to ``index``: after a
    restart, one may still have to replay the only attempt that succeeded. The leader must also hear
    from a majority, because nobody seems to answer while the leadership moves.
    """
    heard = [answering[voter] for voter in voters if voter != name and voter in answering]
    has_majority = is_quorum(len(heard) + (name in voters), len(voters))
    return has_majority and all(
        progress.state == state and (progress.tried_index is None or progress.tried_index >= index)
        for progress in heard
        if progress.label == state.label and not progress.is_blocked
    )


def further_voters(
    state: SwitchState, own: Levels, applied_index: int, members: Members, voters: Collection[str]
) -> list[str]:
    """Return the voters on which a migration has succeeded that has failed on this member.

    They must have all of this member's migrations too, so that a state or the leadership never
    moves in a circle. A member forgets a failure when it restarts, so the failure is inferred: it
    has applied the index at which they had the migration, but does not have it.
    """
    return sorted(
        name
        for name, progress in _migrating_voters(state, members, voters).items()
        if state.awaits_finish
        and progress.levels_index <= applied_index
        and lacks_migration(own, progress.levels)
        and not lacks_migration(progress.levels, own)
    )


def better_leaders(
    leader: str,
    members: Members,
    voters: Collection[str],
    answering: Collection[str],
    *,
    has_joiner: bool = False,
) -> list[str]:
    """Return the voters that are better suited to lead the switch than ``leader``, the best first.

    ``has_joiner`` says that a member has received nothing yet. A rolling update waits for that
    member, so the leader must be able to send its state (invariant 3) until Migrate is due.
    """
    state = latest_state(members)
    wanted_labels = {leading_label(members, voters, answering), state.next_label}
    is_due = wanted_labels == {state.next_label}
    if has_joiner and not is_due and members[leader].label != state.label:
        wanted_labels = {state.label}

    def rank(name: str) -> tuple[bool, ...]:
        progress = members[name]
        return (
            not progress.is_blocked,
            progress.label in wanted_labels,
            progress.trial != Trial.FAILED,
            progress.has_loaded_begin and is_due,
        )

    candidates = [name for name in voters if name in members and members[name].has_reached(state)]
    if members[leader].trial == Trial.FAILED:  # a member without a trial would propose Migrate
        candidates = [name for name in candidates if members[name].has_passed]
    better = [name for name in candidates if rank(name) > rank(leader)]
    return sorted(better, key=rank, reverse=True)


def can_succeed(progress: SwitchProgress, state: SwitchState) -> bool:
    """Return whether a member is a useful successor for a leader that stops or steps down."""
    return not progress.is_blocked and progress.label in (state.label, state.next_label)


def backup_holders(members: Members) -> list[str]:
    """Return the members whose backup from before the switch has every command that has run."""
    state = latest_state(members)
    current = [name for name, progress in members.items() if progress.state == state]
    if state.awaits_finish and any(members[name].has_other_levels for name in current):
        return []  # that member is blocked before Finish, which commands may have followed
    return sorted(name for name in current if members[name].backup_path)


def lagging_voters(leader: str, matches: Mapping[str, int], voters: Collection[str]) -> list[str]:
    """Return the voters that must catch up before a leader can commit, if any.

    ``matches`` has the highest replicated index of each reachable member.
    """
    available = [name for name in voters if name in matches]
    lagging = [name for name in available if matches[name] < matches.get(leader, 0)]
    has_majority = is_quorum(len(available) - len(lagging), len(voters))
    return [] if has_majority else sorted(lagging)


def takes_state(own: SwitchProgress, members: Members, voters: Collection[str]) -> bool:
    """Return whether a blocked member with the group's label should request the leader's state.

    It does so only if a voter with that label has the latest state.
    """
    sources = [members[name].label for name in state_holders(members) if name in voters]
    return own.is_blocked and latest_state(members).label == own.label and own.label in sources


def accepts_learner_commands(leader: SwitchProgress, *, is_stopping: bool) -> bool:
    """Return whether a leader appends the commands that a learner forwards (invariant 10).

    The leader must apply them itself. Reports about other voters may be out of date, and a leader
    with another program soon transfers its leadership to a voter that serves.
    """
    return leader.label == leader.state.label and not leader.is_blocked and not is_stopping


def takes_handover(name: str, leader: str, members: Members, voters: Collection[str]) -> bool:
    """Return whether a member with the new label should request the leader's state now."""
    state = latest_state(members)
    own = members[name]
    is_receiver = name in voters and own.is_blocked and own.label == state.next_label
    has_source = leader in members and members[leader].is_source(state)
    return is_receiver and has_source and not own.has_refused(state)


def awaited_receivers(leader: str, answering: Members, voters: Collection[str]) -> list[str]:
    """Return the voters still waiting for this leader's handover. It stays leader until then."""
    state = latest_state(answering)
    own = answering[leader]
    if own.label != state.label or not own.has_reached(state) or own.error or own.needs_log:
        return []
    return sorted(
        name
        for name, progress in answering.items()
        if name in voters and progress.label == state.next_label
        if not (progress.has_reached(state) or progress.has_refused(state))
    )


def needed_sources(leader: str, answering: Members, voters: Collection[str]) -> list[str]:
    """Return the sources that should take over from a leader that cannot continue the switch.

    That is a leader whose trial has failed, or whose state cannot be saved completely.
    """
    state = latest_state(answering)
    own = answering[leader]
    has_failed = own.trial == Trial.FAILED or bool(own.error) or own.needs_log
    return sorted(
        name
        for name, progress in answering.items()
        if has_failed and name in voters and progress.is_source(state)
        if awaited_receivers(name, answering, voters)
    )


def may_store_unopened(name: str, leader: str, members: Members) -> bool:
    """Return whether a blocked member may replace a long log with the leader's snapshot."""
    state = latest_state(members)
    own = members[name]
    has_source = leader in members and members[leader].is_source(state)
    return own.is_blocked and own.label != state.label and has_source and not state.is_open


def may_send(own: SwitchProgress, receiver_label: str | None) -> bool:
    """Return whether a leader may send a snapshot. ``receiver_label`` is None if it is unknown.

    A member with another label cannot replay the log, so any data missing from the snapshot would
    be lost for good. That holds even if it only stores the snapshot, because it loads it at its
    next startup.
    """
    if receiver_label == own.label:
        return True
    if own.state.next_label is not None:
        return own.is_source(own.state)
    return not own.needs_log


def droppable_after(label: str, members: Members, sources: Collection[str]) -> int:
    """Return the index after which a Begin for ``label`` may drop all commands, or 0.

    That is the index of the newest state among the ``sources`` with that label, provided that no
    member has ever applied a later command (invariant 8). ``members`` must have all members, with
    ``SwitchProgress()`` for each that has not reported.
    """
    state = latest_state(members)
    indexes = [
        progress.state_index
        for name, progress in members.items()
        if name in sources and progress.label == label and progress.state == state
    ]
    index = max(indexes, default=0)
    return index if not state.is_open and has_never_applied_after(index, members) else 0


def has_never_applied_after(index: int, members: Members) -> bool:
    """Return whether no caller, query or consumer can have seen a command after ``index``."""
    limits = [progress.applied_max for progress in members.values()]
    return all(limit is not None and limit <= index for limit in limits)


def have_promised(members: Members) -> bool:
    """Return whether all members have promised not to apply the commands that Begin may drop."""
    step_index = latest_state(members).step_index
    return all(progress.promise == step_index for progress in members.values())


def unsaved_voters(
    begun: SwitchState, members: Members, voters: Collection[str], reachable: Collection[str]
) -> list[str]:
    """Return the voters that must still save their state after Begin, before members may restart.

    A member with another label cannot save the state, and need not: it takes the leader's later.
    """
    known = {name: members[name] for name in voters if name in members}
    saved = {name for name in known if known[name].has_reached(begun) and known[name].is_saved}
    exempt = {name for name in known if name in reachable and known[name].label != begun.label}
    if not saved:
        return sorted(voters)
    missing = set(voters) - saved - exempt
    has_majority = is_quorum(len(voters) - len(missing), len(voters))
    return sorted(missing.intersection(reachable) if has_majority else missing)
