"""One member in the model of a rollout: its disk, its memory, and the entries that it passes.

As in the model of a switch, the state of the machines is their *history*: the commands that have
run, with their programs, and each program that has loaded the data of another program.
"""

from typing import NamedTuple

from consensus.group.program.rollout.rules import NEVER, Preparation, RolloutProgress
from consensus.group.program.switch import rules
from consensus.group.program.switch.promises import Promise
from consensus.group.program.switch.rules import (
    Kind,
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
    needs_log: bool = False


class Data(NamedTuple):
    """A state at an index. ``writer`` is the program that has it in memory, or has saved it."""

    index: int = 1
    state: SwitchState = SwitchState(FIRST_LABEL, step_index=1)
    history: tuple[str, ...] = ()
    writer: str = FIRST_LABEL

    @property
    def needs_log(self):
        return any(UNSTORED in event for event in self.history)

    def saved(self):
        return self._replace(history=tuple(it for it in self.history if UNSTORED not in it))

    def loaded_by(self, label):
        history = self.history if label == self.writer else (*self.history, f"{label} loads")
        return self._replace(history=history, writer=label)

    def after(self, entry):
        """Return the state after the next entry; None stands for an entry that a Begin drops."""
        data = self._replace(index=self.index + 1)
        if isinstance(entry, SwitchStep):
            return data._replace(state=self.state.after(entry, data.index))
        if entry is None or self.state.drops(Kind.COMMAND, has_label=self.has_label(entry)):
            return data
        event = f"{self.writer} runs {data.index} {UNSTORED * entry.needs_log}"
        return data._replace(history=(*self.history, event))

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
        self.start(FIRST_LABEL)

    def start(self, label):
        self.label = label
        self.is_up = True
        self.has_new_label = True
        self.knows_group = False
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
        self.saved_index = 0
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
            return not rules.may_pass_step(self.label, self.state, self.state.after(entry, index))
        has_label = self.memory.has_label(entry)
        return not rules.may_apply(self.label, self.state, Kind.COMMAND, has_label=has_label)

    def apply_next(self):
        """Return whether the member has passed an entry."""
        index = self.memory.index + 1
        if index > self.commit_index or self.is_blocked:
            return False
        self.memory = self.memory.after(None if self._is_dropped(index) else self._log[index])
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
        trial = self.trials.get(state, Trial.RUNNING if is_next else Trial.NONE)
        return SwitchProgress(
            self.label,
            state,
            is_blocked,
            is_saved=is_begun and (self.saved_index >= state.step_index or not self.is_current),
            error="it needs its log" if is_begun and self.needs_log else "",
            needed_label=needed_label if is_blocked else "",
            trial=Trial.NONE if is_blocked and trial is not Trial.FAILED else trial,
            has_loaded_begin=is_next and self.loaded.state.next_label is not None,
            can_receive=True,
            needs_log=self.needs_log,
            state_index=self.memory.index if is_blocked and self.has_machines else 0,
            applied_max=self.applied_max if is_blocked else None,
            promise=max(promises, default=None),
        )

    def rollout_progress(self):
        began_index = self.note.began_index if self.note and self.knows_group else NEVER
        return RolloutProgress(self.preparation, began_index, has_release=True)
