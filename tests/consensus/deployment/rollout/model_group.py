"""The work of the members in the model of a rollout. The product's rules make each decision.

Raft is reduced to one committed log and a leader. Reports arrive at once, but a proposal can be
delayed or lost, and each member learns of committed entries at its own time. The last report of
a silent member stays known. Only a leader that has applied the whole log appends a migration.
"""

from consensus.deployment.rollout import rules as rollouts
from consensus.deployment.rollout.rules import Group, Preparation
from consensus.deployment.switch import rules
from consensus.deployment.switch.rules import Action, SwitchProgress, SwitchStep, Trial
from consensus.storage.program_record import PreparationNote
from tests.consensus.deployment.rollout.model_member import Command, Data, Member, Migration


class ModelGroup:
    """Each of its ``TASKS`` takes a running member, and returns whether it has had an effect.

    Args:
        failing: by label, where the program fails: "early", "trial", "handover", or "check" for
            a program that rejects the values of the first program's commands.
    """

    TASKS = (
        "learn",
        "apply",
        "prepare",
        "save",
        "take_state",
        "run_trial",
        "promise",
        "save_levels",
        "lead",
    )

    def __init__(self, names, learners, failing):
        self.log = {1: None}
        self.members = {name: Member(name, self.log) for name in names + learners}
        self.voters = list(names)
        self.removed = {}
        """The index of each removal."""
        self.leader = names[0]
        self.proposals = []
        self.failing = failing
        self.has_row_migrations = False
        self.is_stalled = False
        """Whether the time limits have passed for the members that are silent."""
        self._reports = {}
        self.former_reports = {}
        """The last report of each member's previous run, which a new leader may still have."""
        self._view = None
        """Kept during a round of tasks, until one of them has an effect."""

    # -- what the members know -----------------------------------------------------------------

    def running(self):
        return [member for member in self.members.values() if member.is_up]

    def running_voters(self):
        return [member for member in self.running() if member.name in self.voters]

    @property
    def has_leader(self):
        is_up = self.leader in self.members and self.members[self.leader].is_up
        return is_up and 2 * len(self.running_voters()) > len(self.voters)

    def view(self):
        running = self.running()
        self._reports.update({member.name: member.progress() for member in running})
        switches = {name: self._reports[name] for name in self.members if name in self._reports}
        index = max(progress.state_index for progress in switches.values())
        names = [*self.members, *(name for name, at in self.removed.items() if at >= index)]
        answering = {member.name: member.rollout_progress() for member in running}
        everyone = {it: switches[it] if it in answering else SwitchProgress() for it in names}
        if self.leader in answering:
            switches[self.leader] = switches[self.leader]._replace(answering=[*answering])
        return Group(switches, answering, self.voters, everyone)

    def further_voters(self, member, members):
        if not member.is_current:
            return []
        data = member.memory
        return rules.further_voters(data.state, data.levels, data.index, members, self.voters)

    def fails_check(self, label, data):
        return self.failing.get(label) == "check" and data.has_old_values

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
        if member.name in self._reports:
            self.former_reports[member.name] = self._reports[member.name]
        member.start(label)
        member.is_rejected = self.fails_check(label, member.disk)
        if member.note and member.note.label != label:
            member.note = None
        was_current = member.last_label == label
        member.has_new_label = rollouts.has_new_label(label, member.note, was_current=was_current)
        self.update(member, self.view().state)

    def begin_stop(self, member):
        if member.is_stopping:
            return
        if member.name in self.voters and len(self.members) > len(self.voters):
            self._drain(member)
        member.save()
        member.is_stopping = True
        preparation = member.preparation or member.outcome
        if member.note and rollouts.stop_renews(preparation, self.view().state):
            member.note = member.note._replace(began_index=None)

    def _drain(self, voter):
        """Wait for the voter's own proposals and for its log. These waits do not time out here."""
        own = [it for it in self.proposals if isinstance(it, Command) and it.sender == voter.name]
        for command in own:
            self.proposals.remove(command)
            if self.has_leader:
                self.commit(command)
        voter.commit_index = len(self.log)
        while voter.apply_next():
            pass

    def stop(self, member, *, is_clean):
        if is_clean:
            self.begin_stop(member)
        else:
            member.applied_max = len(self.log)
        member.is_up = member.is_frozen = False

    def remove(self, member):
        self.voters.remove(member.name)
        self.removed[member.name] = len(self.log)
        del self.members[member.name]

    def update(self, member, state):
        """Draw the conclusions from the reports."""
        if member.is_current and not member.is_blocked:
            member.last_label = member.label
        member.preparation = Preparation.NONE
        if not member.has_new_label:
            return
        if member.knows_group and state.label == member.label:
            member.has_new_label = False
            member.note = None
        elif rollouts.takes_part(member.label, state) and not self._is_overtaken(member, state):
            has_failed = member.is_rejected or Trial.FAILED in member.trials.values()
            member.preparation = Preparation.FAILED if has_failed else member.outcome

    def _is_overtaken(self, member, state):
        was_current = member.last_label == state.label
        note = member.note if member.knows_group else None
        return bool(note) and rollouts.is_overtaken(state, note, was_current=was_current)

    # -- tasks ---------------------------------------------------------------------------------

    def perform_first(self, tasks):
        """Return the member whose task was the first to have an effect, or None."""
        self._view = self.view() if tasks else None
        has_leader = self.has_leader
        for task, member in tasks:
            may_run = (task == "apply" or has_leader) and not member.is_stopping
            if may_run and getattr(self, task)(member):
                self.update_all()
                return member
        return None

    def update_all(self):
        state = self.view().state
        for member in self.running():
            self.update(member, state)

    def commit(self, entry):
        leader = self.members[self.leader]
        accepts = rules.accepts_learner_commands(leader.progress(), is_stopping=leader.is_stopping)
        if isinstance(entry, Command) and entry.sender not in self.voters and not accepts:
            return
        self.log[len(self.log) + 1] = entry

    def learn(self, member):
        is_behind = member.commit_index < len(self.log)
        member.commit_index += is_behind
        return is_behind

    def apply(self, member):
        return member.apply_next()

    def prepare(self, member):
        state = self._view.state
        has_caught_up = member.is_blocked or member.memory.index == len(self.log)
        if member.has_new_label and not member.knows_group and has_caught_up:
            note = member.note or PreparationNote(member.label, "", state.label, None)
            member.note = note._replace(began_index=note.began_index or len(self.log))
            member.began_index = member.note.began_index
            member.knows_group = True
            return True
        is_due = member.knows_group and member.preparation is Preparation.RUNNING
        if not is_due or state.next_label == member.label:
            return False
        member.is_rejected = self.failing.get(member.label) == "early"
        member.outcome = Preparation.FAILED if member.is_rejected else Preparation.PREPARED
        return True

    def save(self, member):
        if not (self._view.switches[member.name].must_save and member.may_save):
            return False
        member.save()
        return True

    def save_levels(self, member):
        if not member.state.awaits_finish:
            return False
        data = member.memory
        if member.is_current and not member.is_blocked and data.levels != member.saved_levels[0]:
            member.save()
            member.saved_levels = data.levels, data.index
            return True
        is_new = member.tried_index != data.index
        member.tried_index = data.index
        return is_new

    def take_state(self, member):
        group = self._view
        members = group.switches
        leader = self.members[self.leader]
        is_receiver = rules.takes_handover(member.name, leader.name, members, self.voters)
        is_behind = rules.takes_state(members[member.name], members, self.voters)
        is_behind |= leader.name in self.further_voters(member, members)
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
        is_unusable = self.failing.get(member.label) == "handover"
        is_refused = data.state == begun and (is_unusable or self.fails_check(member.label, data))
        if is_refused:
            member.trials[begun] = Trial.FAILED
        is_opened = data.state.label == member.label or (data.state == begun and not is_refused)
        member.load(data, is_opened=is_opened)
        return True

    def run_trial(self, member):
        answering = {name: self._view.switches[name] for name in self._view.rollouts}
        trial = answering[member.name].trial
        if trial is Trial.PASSED and rules.differing_tables(member.name, answering):
            member.trials[member.state] = Trial.FAILED
            return True
        if trial is not Trial.RUNNING:
            return False
        has_failed = self.failing.get(member.label, "check") != "check"
        member.trials[member.state] = Trial.FAILED if has_failed else Trial.PASSED
        if self.has_row_migrations and not has_failed:
            member.tables[member.state] = [("table", "stored", member.converted_rows)]
        return True

    def promise(self, member):
        group = self._view
        state = group.state
        count = len(member.promises)
        is_asked = any(each.promise == state.step_index for each in group.switches.values())
        if is_asked and member.is_blocked:
            member.promise(state)
        for each in member.undecided():
            if each.label == member.label:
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
        group = self._view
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
        silent = [group.switches[name] for name in group.silent_voters if name in group.switches]
        receivers = [it for it in silent if it.label == state.next_label]
        is_stalled = self.is_stalled and not all(it.has_reached(state) for it in receivers)
        is_overdue = self.is_stalled and not rollouts.has_next_majority(group)
        if rollouts.abort_cause(group, is_stalled=is_stalled, is_overdue=is_overdue):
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
        if leader.is_settled:
            return False
        if rules.awaited_receivers(leader.name, answering, self.voters):
            return False
        better = rules.better_leaders(leader.name, members, self.voters, answering)
        better = better or self.further_voters(leader, members)
        better = better or rules.needed_sources(leader.name, answering, self.voters)
        if target := next((name for name in better if name in answering), None):
            self.leader = target
            return True
        if rules.may_migrate(leader.name, members, self.voters, answering):
            is_equal = rules.have_equal_tables(leader.name, answering)
            return is_equal and self._propose_step(Action.MIGRATE, leader)
        is_due = leader.is_current and state.awaits_finish and leader.memory.index == len(self.log)
        return is_due and self._migrate(leader, members, answering)

    def _migrate(self, leader, members, answering):
        state = leader.state
        if not leader.needs_migration:
            may_finish = rules.may_finish(state, leader.memory.levels, members, self.voters)
            return may_finish and self._propose_step(Action.FINISH, leader)
        if leader.has_proposed_migration and not leader.can_migrate:
            return False
        if leader.changed_index > leader.migrate_index:
            have_told = rules.may_adopt(
                leader.name, state, leader.changed_index, answering, self.voters
            )
            if not have_told or self.further_voters(leader, members):
                return False
            leader.save()  # a real member does so right after the failed attempt
            return self._propose_step(Action.ADOPT, leader)
        leader.has_proposed_migration = True
        self.commit(Migration(leader.label))
        return True

    def _propose_step(self, action, leader):
        data = leader.memory
        after = data.index if action is Action.ADOPT else data.state.step_index
        levels = rules.named_levels(action, data.state, data.levels)
        return self.propose(SwitchStep(action, leader.label, after, levels=levels))
