"""One member in the model of a rollout: its disk, its memory, and the entries that it passes.

As in the model of a switch, the state of the machines is their *history*: the commands that have
run, with their programs, and each program that has loaded the data of another program.
"""

from typing import NamedTuple

from consensus.deployment.rollout.rules import NEVER, Preparation, RolloutProgress
from consensus.deployment.switch import rules
from consensus.deployment.switch.promises import Promise
from consensus.deployment.switch.rules import (
    Action,
    Kind,
    MigrationLevel,
    SwitchProgress,
    SwitchState,
    SwitchStep,
    Trial,
)

FIRST_LABEL = "v1"
UNSTORED = "outside the state"


class Command(NamedTuple):
    """With ``needs_log``, it changes a variable that snapshots lack."""

    label: str
    sender: str
    needs_log: bool = False

    kind = Kind.COMMAND


class Migration(NamedTuple):
    """Brings the data to the version of the program, on each host on which it succeeds."""

    label: str

    kind = Kind.MIGRATION


def version_of(label):
    """The programs v2 and v3 each add a migration, and v4 adds none."""
    return {"v2": 2, "v3": 3}.get(label, 1)


class Data(NamedTuple):
    """A state at an index. ``writer`` is the program that has it in memory, or has saved it."""

    index: int = 1
    state: SwitchState = SwitchState(FIRST_LABEL, step_index=1)
    history: tuple[str, ...] = ()
    writer: str = FIRST_LABEL
    version: int = 1
    migrations: tuple[int, ...] = ()
    """The indexes of the migrations that have succeeded. Their results depend on the entry."""

    @property
    def levels(self):
        return (MigrationLevel("machine", self.version, 0),)

    @property
    def has_old_values(self):
        return any(event.startswith(f"{FIRST_LABEL} runs") for event in self.history)

    @property
    def needs_log(self):
        return any(UNSTORED in event for event in self.history)

    def saved(self):
        return self._replace(history=tuple(it for it in self.history if UNSTORED not in it))

    def loaded_by(self, label):
        history = self.history if label == self.writer else (*self.history, f"{label} loads")
        return self._replace(history=history, writer=label)

    def after(self, entry, *, can_migrate=True):
        """Return the state after the next entry; None stands for an entry that a Begin drops."""
        data = self._replace(index=self.index + 1)
        if isinstance(entry, SwitchStep):
            return data._replace(state=self.state.after(entry, data.index))
        if not self.runs(entry):
            return data
        if isinstance(entry, Migration):
            version = version_of(entry.label)
            migrated = data._replace(version=version, migrations=(*self.migrations, data.index))
            return migrated if can_migrate and self.version < version else data
        event = f"{self.writer} runs {data.index} {UNSTORED * entry.needs_log}"
        return data._replace(history=(*self.history, event))

    def runs(self, entry):
        if entry is None or isinstance(entry, SwitchStep):
            return False
        return not self.state.drops(entry.kind, has_label=self.has_label(entry))

    def has_label(self, command):
        return command.label == self.state.label


class Member:
    """``log`` has the committed entries of the group by their indexes."""

    def __init__(self, name, log):
        self.name = name
        self._log = log
        self.disk = Data()
        self.applied_max = self.disk.index
        """It has never applied a later entry. After a crash it knows only the end of its log."""
        self.promises = []
        self.last_label = FIRST_LABEL
        self.note = None
        self.has_bad_host = False
        """Whether the migrations of its next run fail after Migrate, despite their trial."""
        self.has_odd_host = False
        """Whether the row migrations of its next run give other rows than on other hosts."""
        self.start(FIRST_LABEL)

    def start(self, label):
        self.label = label
        self.is_up = True
        self.is_frozen = False
        """Whether it is silent, but has kept its memory, as behind a partition."""
        self.is_stopping = False
        """Whether it has saved its state for a clean shutdown. It still votes, and may lead."""
        self.can_migrate = not self.has_bad_host
        self.converted_rows = "odd" if self.has_odd_host else "usual"
        self.tables = {}
        """The results of the row migrations for each Begin."""
        self.has_proposed_migration = False
        self.is_rejected = False
        self.tried_index = 0
        self.has_new_label = False
        self.knows_group = False
        self.began_index = NEVER
        self.preparation = Preparation.NONE
        self.outcome = Preparation.RUNNING
        self.trials = {}
        """The outcome for each Begin."""
        self.commit_index = 0
        self._dropped = {}
        """For each decided promise, the indexes of the dropped entries."""
        self.load(self.disk)

    def load(self, data, *, is_opened=True):
        self.disk = self.loaded = data
        self.memory = data.loaded_by(self.label)
        self.has_machines = is_opened
        self.saved_index = self.migrate_index = 0
        self.changed_index = data.index
        self.saved_levels = data.levels if data.state.is_migrating else (), 0
        self.commit_index = max(self.commit_index, data.index)
        self.applied_max = max(self.applied_max, data.index)

    @property
    def state(self):
        return self.memory.state

    @property
    def is_current(self):
        return self.has_machines and rules.may_save(self.label, self.state)

    @property
    def needs_log(self):
        return self.is_current and self.memory.needs_log

    @property
    def is_settled(self):
        return self.is_current and not (self.state.is_open or self.is_blocked)

    @property
    def needs_migration(self):
        return self.memory.version < version_of(self.label)

    # -- entries -------------------------------------------------------------------------------

    def promise(self, state):
        if all(each.step_index != state.step_index for each in self.promises):
            self.promises.append(Promise(state.step_index, self.applied_max, state.label))

    def undecided(self):
        ahead = [each for each in self.promises if each.step_index >= self.state.step_index]
        return [each for each in ahead if not self._is_decided(each)]

    def _is_decided(self, promise):
        for index in range(self.memory.index + 1, self.commit_index + 1):
            step = self._log[index]
            if isinstance(step, SwitchStep) and step.decides(promise.step_index):
                self._dropped.setdefault(promise, range((step.drops_after or index) + 1, index))
        return promise in self._dropped

    def _is_dropped(self, index):
        return any(index in indexes for indexes in self._dropped.values())

    @property
    def is_blocked(self):
        index = self.memory.index + 1
        if not self.has_machines or index > self.commit_index:
            return not self.has_machines
        if any(index > promise.applied_max for promise in self.undecided()):
            return True
        entry = self._log[index]
        if self._is_dropped(index):
            return False
        if isinstance(entry, SwitchStep):
            after = self.state.after(entry, index)
            return not rules.may_pass_step(self.label, self.state, after) or self.has_other_levels
        has_label = self.memory.has_label(entry)
        return not rules.may_apply(self.label, self.state, entry.kind, has_label=has_label)

    @property
    def has_other_levels(self):
        index = self.memory.index + 1
        step = self._log.get(index)
        if not (self.has_machines and isinstance(step, SwitchStep) and step.levels):
            return False
        after = self.state.after(step, index)
        may_pass = after != self.state and rules.may_pass_step(self.label, self.state, after)
        return may_pass and not rules.has_leaders_levels(self.memory.levels, step)

    def apply_next(self):
        """Return whether the member has passed an entry."""
        index = self.memory.index + 1
        if index > self.commit_index or self.is_blocked:
            return False
        before = self.memory
        entry = None if self._is_dropped(index) else self._log[index]
        self.memory = before.after(entry, can_migrate=self.can_migrate)
        if before.runs(entry):
            self.changed_index = index
        if self.state != before.state and entry.action in (Action.MIGRATE, Action.ADOPT):
            self.migrate_index = index
        if self.state.is_migrating and not before.state.is_migrating:
            self.saved_levels = self.memory.levels, index
        self.applied_max = max(self.applied_max, index)
        return True

    @property
    def may_save(self):
        return self.is_current and not (self.undecided() or self._is_dropped(self.memory.index))

    def save(self):
        if self.may_save and not self.needs_log:
            self.disk = self.memory.saved()
            self.saved_index = self.memory.index

    # -- reports -------------------------------------------------------------------------------

    def progress(self):
        state = self.state
        is_blocked = self.is_blocked
        is_begun = state.next_label is not None
        is_next = self.label == state.next_label
        next_entry = self._log.get(self.memory.index + 1)
        needed_label = state.label
        if self.has_machines and isinstance(next_entry, SwitchStep) and not self.undecided():
            needed_label = state.after(next_entry, self.memory.index + 1).label
        promises = [it.step_index for it in self.undecided() if it.label != self.label]
        trial = self.trials.get(
            state, Trial.RUNNING if is_next and self.needs_migration else Trial.NONE
        )
        if not is_blocked and rules.fails_trial(self.label, state, is_rejected=self.is_rejected):
            trial = Trial.FAILED
        return SwitchProgress(
            self.label,
            state,
            is_blocked,
            is_saved=is_begun and (self.saved_index >= state.step_index or not self.is_current),
            error="it needs its log" if is_begun and self.needs_log else "",
            needed_label=needed_label if is_blocked else "",
            trial=Trial.NONE if is_blocked and trial is not Trial.FAILED else trial,
            has_loaded_begin=is_next and self.loaded.state.next_label is not None,
            levels=self.saved_levels[0],
            levels_index=self.saved_levels[1],
            has_other_levels=is_blocked and self.has_other_levels,
            tried_index=self.tried_index,
            needs_log=self.needs_log,
            state_index=self.memory.index if is_blocked and self.has_machines else 0,
            applied_max=self.applied_max if is_blocked else None,
            promise=max(promises, default=None),
            tables=self.tables.get(state, ()),
        )

    def rollout_progress(self):
        return RolloutProgress(self.preparation, self.began_index)
