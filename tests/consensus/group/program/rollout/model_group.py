"""The work of the members in the model of a rollout. The product's rules make each decision.

Raft is reduced to one committed log and a leader. Reports arrive at once, but a proposal can be
delayed or lost, and each member learns of committed entries at its own time.
"""

from consensus.group.program.rollout import rules as rollouts
from consensus.group.program.rollout.rules import Group, Preparation
from consensus.group.program.switch import rules
from consensus.group.program.switch.rules import Action, SwitchProgress, SwitchStep, Trial
from consensus.storage.program_record import PreparationNote
from tests.consensus.group.program.rollout.model_member import Data, Member


class ModelGroup:
    """Each of its ``TASKS`` takes a running member, and returns whether it has had an effect.

    Args:
        failing: by label, where the program fails: "early", "trial" or "handover".
    """

    TASKS = ("learn", "apply", "prepare", "save", "take_state", "run_trial", "promise", "lead")

    def __init__(self, names, failing):
        self.log = {1: None}
        self.members = {name: Member(name, self.log) for name in names}
        self.voters = list(names)
        self.removed = {}
        """The index of each removal."""
        self.leader = names[0]
        self.proposals = []
        self.failing = failing
        self.is_stalled = False
        """Whether the time limit of a handover has passed."""
        self._reports = {}

    # -- what the members know -----------------------------------------------------------------

    def running(self):
        return [member for member in self.members.values() if member.is_up]

    @property
    def has_leader(self):
        is_up = self.leader in self.members and self.members[self.leader].is_up
        return is_up and 2 * len(self.running()) > len(self.voters)

    def view(self):
        running = self.running()
        self._reports.update({member.name: member.progress() for member in running})
        switches = {name: self._reports[name] for name in self.voters if name in self._reports}
        index = max(progress.state_index for progress in switches.values())
        names = [*self.voters, *(name for name, at in self.removed.items() if at >= index)]
        everyone = {name: switches.get(name, SwitchProgress()) for name in names}
        answering = {member.name: member.rollout_progress() for member in running}
        return Group(switches, answering, self.voters, everyone)

    def expected(self, index):
        """Return what a single server with the right program at each index has at ``index``."""
        data = Data()
        while data.index < index:
            dropped = self._dropped_after(data)
            for _ in dropped[: index - data.index]:
                data = data.after(None)
            if data.index < index:
                data = data.after(self.log[data.index + 1])
                data = data.loaded_by(data.state.label)
        return data

    def _dropped_after(self, data):
        steps = [(at, it) for at, it in self.log.items() if isinstance(it, SwitchStep)]
        for index, step in steps:
            if step.decides(data.state.step_index):
                return range(data.index + 1, index if step.drops_after == data.index else 0)
        return range(0)

    # -- starts and stops ----------------------------------------------------------------------

    def start(self, member, label):
        member.start(label)
        if member.note and member.note.label != label:
            member.note = None
        was_current = member.last_label == label
        member.has_new_label = rollouts.has_new_label(label, member.note, was_current=was_current)
        self.update(member)

    def stop(self, member, *, is_clean):
        if is_clean:
            member.save()
            preparation = member.preparation or member.outcome
            if member.note and rollouts.stop_renews(preparation, self.view().state):
                member.note = member.note._replace(began_index=None)
        else:
            member.applied_max = len(self.log)
        member.is_up = False

    def remove(self, member):
        self.voters.remove(member.name)
        self.removed[member.name] = len(self.log)
        del self.members[member.name]

    def update(self, member):
        """Draw the conclusions from the reports."""
        if member.is_current and not member.is_blocked:
            member.last_label = member.label
        member.preparation = Preparation.NONE
        if not member.has_new_label:
            return
        state = self.view().state
        if member.knows_group and state.label == member.label:
            member.has_new_label = False
            member.note = None
        elif rollouts.takes_part(member.label, state) and not self._is_overtaken(member, state):
            has_failed = Trial.FAILED in member.trials.values()
            member.preparation = Preparation.FAILED if has_failed else member.outcome

    def _is_overtaken(self, member, state):
        was_current = member.last_label == state.label
        note = member.note if member.knows_group else None
        return bool(note) and rollouts.is_overtaken(state, note, was_current=was_current)

    # -- tasks ---------------------------------------------------------------------------------

    def perform(self, task, member):
        has_effect = (task == "apply" or self.has_leader) and getattr(self, task)(member)
        for each in self.running() if has_effect else ():
            self.update(each)
        return has_effect

    def commit(self, entry):
        self.log[len(self.log) + 1] = entry

    def learn(self, member):
        is_behind = member.commit_index < len(self.log)
        member.commit_index += is_behind
        return is_behind

    def apply(self, member):
        return member.apply_next()

    def prepare(self, member):
        state = self.view().state
        has_caught_up = member.is_blocked or member.memory.index == len(self.log)
        if member.has_new_label and not member.knows_group and has_caught_up:
            note = member.note or PreparationNote(member.label, "", state.label, None)
            member.note = note._replace(began_index=note.began_index or len(self.log))
            member.knows_group = True
            return True
        is_due = member.knows_group and member.preparation is Preparation.RUNNING
        if not is_due or state.next_label == member.label:
            return False
        has_failed = self.failing.get(member.label) == "early"
        member.outcome = Preparation.FAILED if has_failed else Preparation.PREPARED
        return True

    def save(self, member):
        if not (member.progress().must_save and member.may_save):
            return False
        member.save()
        return True

    def take_state(self, member):
        group = self.view()
        members = group.switches
        leader = self.members[self.leader]
        is_receiver = rules.takes_handover(member.name, leader.name, members, self.voters)
        is_behind = rules.takes_state(members[member.name], members)
        has_long_log = len(self.log) > member.disk.index + 2
        compacts = has_long_log and rules.may_store_unopened(member.name, leader.name, members)
        # Members with the group's label get such a state also without a switch.
        is_behind = is_behind and not leader.needs_log
        if not (is_receiver or is_behind or compacts):
            return False
        return self.send_state(member, group.state if is_receiver else None)

    def send_state(self, member, begun):
        """Answer a request, which may be out of date. ``begun`` is the state that it has named."""
        leader = self.members[self.leader]
        may_send = rules.may_send(leader.progress(), member.label)
        if leader is member or not (may_send and leader.may_save):
            return False
        data = leader.memory.saved()
        if data.index < max(member.memory.index, len(self.log)):
            return False
        is_refused = data.state == begun and self.failing.get(member.label) == "handover"
        if is_refused:
            member.trials[begun] = Trial.FAILED
        is_opened = data.state.label == member.label or (data.state == begun and not is_refused)
        member.load(data, is_opened=is_opened)
        return True

    def run_trial(self, member):
        if member.progress().trial is not Trial.RUNNING:
            return False
        has_failed = member.label in self.failing
        member.trials[member.state] = Trial.FAILED if has_failed else Trial.PASSED
        return True

    def promise(self, member):
        group = self.view()
        state = group.state
        count = len(member.promises)
        is_asked = any(each.promise == state.step_index for each in group.switches.values())
        if is_asked and member.is_blocked:
            member.promise(state)
        for each in member.undecided():
            if each.label == member.label and member.is_blocked:
                return self.propose(SwitchStep(Action.KEEP, each.label, each.step_index))
        return len(member.promises) > count

    def propose(self, entry):
        unapplied = range(self.members[self.leader].memory.index + 1, len(self.log) + 1)
        is_new = entry not in [*self.proposals, *map(self.log.get, unapplied)]
        if is_new:
            self.proposals.append(entry)
        return is_new

    def lead(self, member):
        if member.name != self.leader:
            return False
        group = self.view()
        return self._begin_or_abort(member, group) or self._switch(member, group)

    def _begin_or_abort(self, leader, group):
        state = group.state
        label = rollouts.due_label(group)
        if label is not None and leader.is_blocked:
            return self._begin_with_drop(leader, label, group)
        if leader.is_blocked or leader.state != state:
            return False
        if label is not None:
            return self.propose(
                SwitchStep(Action.BEGIN, label, state.step_index, is_automatic=True)
            )
        if rollouts.abort_cause(group, is_stalled=self.is_stalled):
            abort = SwitchStep(Action.ABORT, state.next_label, state.step_index, is_recorded=True)
            return self.propose(abort)
        return False

    def _begin_with_drop(self, leader, label, group):
        index = rules.droppable_after(label, group.everyone, self.voters)
        if not index:
            return False
        count = len(leader.promises)
        leader.promise(group.state)
        if not rules.have_promised(self.view().everyone):
            return len(leader.promises) > count
        after = group.state.step_index
        begin = SwitchStep(Action.BEGIN, label, after, is_automatic=True, drops_after=index)
        return self.propose(begin)

    def _switch(self, leader, group):
        members = group.switches
        answering = {name: members[name] for name in group.rollouts}
        state = leader.state
        if leader.is_current and not (state.is_open or leader.is_blocked):
            return False
        if rules.awaited_receivers(leader.name, answering, self.voters) and not self.is_stalled:
            return False
        better = rules.better_leaders(leader.name, members, self.voters)
        better = better or rules.needed_sources(leader.name, answering, self.voters)
        if target := next((name for name in better if name in answering), None):
            self.leader = target
            return True
        if rules.may_migrate(leader.name, members, self.voters):
            return self.propose(SwitchStep(Action.MIGRATE, leader.label, state.step_index))
        is_due = leader.is_current and state.awaits_finish and not leader.is_blocked
        if is_due and rules.may_finish(state, (), members, self.voters):
            return self.propose(SwitchStep(Action.FINISH, leader.label, state.step_index))
        return False
