"""Walks at random through the states of a group whose members follow the rules of a rollout.

Voters and a learner stop, crash, go silent, lose their disks and start with any of three programs,
between any two steps of their work. Their shutdowns overlap, and migrations fail on some hosts.
Row migrations can give other rows on some hosts.
When the faults have ended, commands must resume, or the status must name the next step. An operator
follows these steps, and the group must then work, with all acknowledged commands.
There are too many states to search them all, as the model of a switch does.

`python -m tests.consensus.deployment.rollout.model WALKS` runs so many walks.
"""

import copy
import sys
from collections import Counter
from random import Random

from consensus.deployment.rollout import rules as rollouts
from consensus.deployment.rollout.rules import AbortCause, Preparation
from consensus.deployment.switch.rules import Action, SwitchStep, Trial
from tests.consensus.deployment.rollout.model_group import ModelGroup
from tests.consensus.deployment.rollout.model_member import FIRST_LABEL, Command
from tests.consensus.deployment.rollout.model_operator import next_restart, statuses

LABELS = (FIRST_LABEL, "v2", "v2", "v2", "v3")
EVENTS = 14
ROUNDS_MAX = 100
REMEDIES_MAX = 25


class Walk:
    """``counts`` says what has occurred, so that a test can tell that the walks reach it."""

    def __init__(self, seed, counts):
        self.random = random = Random(seed)
        names = "abcde"[: random.choice([3] * 8 + [1, 2, 4, 5])]
        failing = {"v2": random.choice(["early", "trial", "handover", "check", "check"])}
        learners = "l" if random.random() < 0.4 else ""
        self.group = ModelGroup(names, learners, failing if random.random() < 0.4 else {})
        if random.random() < 0.3:
            for member in self.group.members.values():
                member.has_bad_host = random.random() < 0.6
        rows = Random(f"rows {seed}")
        self.group.has_row_migrations = rows.random() < 0.3
        for member in self.group.members.values():
            member.has_odd_host = rows.random() < 0.2
        self.counts = counts
        self.events = [f"seed {seed}", str(self.group.failing)]
        self.acknowledged = ()
        """The longest history that a member has had after a command."""
        self.migrations = {}
        """For each step after which commands run, the entries that have migrated the data."""
        self.lost = None
        self.has_crashed = False
        self.may_need_log = random.random() < 0.15
        self.upgraded = set()
        """The members that have got their labels since they were last current."""

    def fail(self, text):
        lines = [f"{name}: {it}" for name, it in self.group.view().switches.items()]
        lines += [f"{at}: {entry}" for at, entry in self.group.log.items()]
        lines += [f"status of {name}: {text}" for name, text in statuses(self.group)]
        raise AssertionError("\n".join([text, ", ".join(self.events), *lines]))

    def run(self):
        random = self.random
        operations = [self.restart] * 5 + [self.command] * 3
        operations += [self.stop, self.stop_all, self.elect, self.lose_disk, self.answer_request]
        operations += [self.begin_stop, self.freeze, self.roll, self.interrupt]
        operations = [each for each in operations if random.random() < 0.8]
        events = random.randint(1, EVENTS)
        if random.random() < 0.5:  # most orders of independent events never get far into a rollout
            random.choice([self.roll, self.roll, self.interrupt])(None)
            events = random.choice([0, 0, 2])
        for _ in range(events):
            random.choice([self.restart, *operations])(
                random.choice([*self.group.members.values()])
            )
            self.work(random.choice([0, 3, 10, 30, 100]))
        for member in self.group.running():
            if member.is_stopping:
                self.stop(member)
        if not (self.has_crashed or self.lost or self.may_need_log):
            self.check_clean_stops()
        self.complete()
        steps = [entry for entry in self.group.log.values() if isinstance(entry, SwitchStep)]
        self.counts.update({"drop" if step.drops_after else step.action.value for step in steps})

    # -- events --------------------------------------------------------------------------------

    def stop(self, member):
        if member.is_up:
            is_clean = self.random.random() < 0.7
            self.has_crashed |= not is_clean
            self.events.append(f"{'stop' if is_clean else 'crash'} {member.name}")
            self.group.stop(member, is_clean=is_clean)

    def begin_stop(self, member):
        if member.is_up:
            self.events.append(f"stopping {member.name}")
            self.group.begin_stop(member)

    def freeze(self, member):
        """Let a member stop answering, or answer again."""
        if member.is_frozen or (member.is_up and not member.is_stopping):
            self.events.append(f"{'freeze' if member.is_up else 'thaw'} {member.name}")
            self.has_crashed = True
            member.is_up, member.is_frozen = member.is_frozen, member.is_up
            if member.is_up:
                self.group.update_all()

    def roll(self, _):
        """Restart the members with a new program under load, without waiting for readiness."""
        random = self.random
        members = [*self.group.members.values()]
        random.shuffle(members)
        if random.random() < 0.7:
            members.sort(key=lambda it: it.name not in self.group.voters)
        postponed = []
        for member in members:
            self.keep_calling()
            self.begin_stop(member)
            self.keep_calling()
            if member.is_up and not postponed and random.random() < 0.3:
                self.group.stop(member, is_clean=True)
                postponed.append(member)
            else:
                self.start(member, "v2")
        for member in postponed:
            self.start(member, "v2")

    def keep_calling(self):
        for _ in range(self.random.randrange(3)):
            settled = [it for it in self.group.running() if it.is_settled and not it.is_stopping]
            if settled:
                self.command(self.random.choice(settled))
            self.work(self.random.choice([1, 10, 20]))

    def interrupt(self, _):
        """Restart a majority with a new program, and stop one of them soon after Begin."""
        group = self.group
        names = self.random.sample(group.voters, len(group.voters) // 2 + 1)
        members = [group.members[name] for name in names]
        for member in members:
            self.keep_calling()
            self.start(member, "v2")
        while not any(it.state.is_open for it in members) and self.work(1):
            pass
        self.work(self.random.randrange(10))
        self.stop(self.random.choice(members))

    def restart(self, member):
        self.stop(member)
        self.start(member, self.random.choice([member.label, *LABELS]))

    def start(self, member, label):
        if member is self.lost:
            return
        if member.is_up or member.is_frozen:
            self.group.stop(member, is_clean=member.is_up)
        if label != member.label:
            self.upgraded.add(member.name)
        self.events.append(f"start {member.name} {label}")
        self.group.start(member, label)

    def stop_all(self, member):
        """Leave a command that nobody has applied, and start all members with a new program."""
        self.command(member)
        self.commit_all()
        for each in self.group.running():
            self.group.stop(each, is_clean=True)
        for each in self.group.members.values():
            self.start(each, "v2")

    def command(self, member):
        if member.is_up and member.is_settled and not member.is_stopping:
            self.events.append(f"command {member.name}")
            needs_log = self.may_need_log and member.label == FIRST_LABEL
            self.group.proposals.append(Command(member.label, member.name, needs_log))

    def elect(self, member):
        if member.name not in self.group.voters:
            return
        self.events.append(f"elect {member.name}")
        self.group.leader = member.name
        del self.group.proposals[self.random.randrange(3) :]

    def lose_disk(self, member):
        if self.lost is None and len(self.group.voters) > 2 and member.name in self.group.voters:
            self.events.append(f"lose {member.name}")
            member.is_up = member.is_frozen = False
            self.lost = member

    def answer_request(self, member):
        """The leader has changed since a member with another label has requested its state."""
        group = self.group
        if member.is_up and member.is_blocked and group.has_leader:
            state = group.view().state
            if member.label != state.label:
                self.events.append(f"request {member.name}")
                group.send_state(member, state if state.next_label == member.label else None)

    # -- the work of the members ---------------------------------------------------------------

    def elect_if_needed(self):
        group = self.group
        if not group.has_leader and group.running_voters():
            group.leader = self.random.choice(group.running_voters()).name
        may_remove = self.lost and self.lost.name in group.voters and group.has_leader
        if may_remove and self.random.random() < 0.3:
            group.remove(self.lost)

    def commit_all(self):
        group = self.group
        while group.proposals and group.has_leader:
            group.commit(group.proposals.pop(self.random.randrange(len(group.proposals))))

    def work(self, count):
        """Perform up to ``count`` tasks in a random order, and return how many were possible."""
        for done in range(count):
            self.elect_if_needed()
            if not self.perform_any():
                return done
        return count

    def perform_any(self):
        group = self.group
        tasks = [(task, member) for task in group.TASKS for member in group.running()]
        self.random.shuffle(tasks)
        if self.random.random() < 0.7:
            self.commit_all()
        proposals = [*group.proposals]
        if member := group.perform_first(tasks):
            self.check_state(member)
            for step in group.proposals[len(proposals) :]:
                self.check_step(step, member)
            self.check_readiness()
            self.check_former_reports()
            return True
        has_proposals = bool(group.proposals and group.has_leader)
        self.commit_all()
        return has_proposals

    def rest(self):
        """Work until nothing remains to be done. Only a member that is down may stall a switch."""
        group = self.group
        count = ROUNDS_MAX * len(group.voters)
        if self.work(count) == count:
            self.fail("the members never rest")
        if len(group.running_voters()) < len(group.voters):
            group.is_stalled = True
            self.work(count)
            group.is_stalled = False

    # -- invariants ----------------------------------------------------------------------------

    def check_state(self, member):
        group = self.group
        if member.is_current and member.memory.index == len(group.log) and not member.has_new_label:
            self.upgraded.discard(member.name)
        if not member.is_current or member.undecided():
            return
        history = member.memory.history
        if history != group.expected(member.memory.index).history:
            self.fail(f"wrong state of {member.name}: {history}")
        if not member.state.is_open:
            migrations = member.memory.migrations
            if migrations != self.migrations.setdefault(member.state.step_index, migrations):
                self.fail(f"{member.name} has other migrations: {migrations}")
        if history and "runs" in history[-1]:
            self.acknowledged = max(self.acknowledged, history, key=len)

    def check_step(self, step, leader):
        """Judge a proposal by the members themselves, and not by their reports."""
        group = self.group
        running = [it for it in group.running_voters() if it.label == step.label]
        if step.action is Action.BEGIN:
            upgraded = [it for it in running if it.name in self.upgraded]
            self.require_majority(upgraded, "Begin without a majority of new programs")
            self.check_source(step)
        elif step.action is Action.MIGRATE:
            self.require_majority(running, "Migrate without a running majority")
            if leader.state.label == FIRST_LABEL and group.fails_check(step.label, leader.memory):
                self.fail("Migrate despite a failed check")
            if leader.state in leader.tables:
                self.check_rows(leader)
        elif step.action is Action.FINISH:
            voters = [group.members[name] for name in group.voters]
            saved = [it for it in voters if it.disk.version >= leader.memory.version]
            self.require_majority(saved, "Finish before a majority has saved the migration")

    def check_rows(self, leader):
        """Every running member that is about to migrate must get the leader's rows."""
        self.counts["rows compared"] += 1
        for member in self.group.running():
            migrates = member.label == leader.label and member.needs_migration
            if (
                migrates
                and not member.is_blocked
                and member.converted_rows != leader.converted_rows
            ):
                has_failed_before = (
                    member.progress().trial is Trial.FAILED and not member.progress().tables
                )
                if not has_failed_before:
                    self.fail(f"Migrate although {member.name} gets other rows")

    def require_majority(self, voters, violation):
        if 2 * len(voters) <= len(self.group.voters):
            self.fail(violation)

    def check_source(self, begin):
        voters = self.group.running_voters()
        holders = [it for it in voters if not it.is_blocked or it.memory.index == begin.drops_after]
        if not any(it.is_current or it.preparation is Preparation.PREPARED for it in holders):
            self.fail("Begin from a voter that is not prepared")

    def check_former_reports(self):
        """A report from before a restart must not make a leader deny a majority that runs."""
        group = self.group
        if not any(it.state.is_automatic for it in group.running()):
            return
        view = group.view()
        if not rollouts.has_next_majority(view):
            return
        for name in sorted(group.former_reports.keys() & view.answering_voters):
            self.counts["former report"] += 1
            outdated = view._replace(switches={**view.switches, name: group.former_reports[name]})
            cause = rollouts.abort_cause(
                outdated, is_stalled=False, is_overdue=False, unconfirmed={name}
            )
            if cause is AbortCause.NO_MAJORITY:
                self.fail(f"Abort for the former program of {name}")

    def check_readiness(self):
        """After any further stop, a voter must still serve, unless a rollback needs that stop."""
        group = self.group
        prepared = [it for it in group.running() if it.preparation is Preparation.PREPARED]
        if not (prepared and group.has_leader):
            return
        view = group.view()
        if view.state.is_migrating or all(rollouts.why_not_ready(it.name, view) for it in prepared):
            return
        self.counts["ready"] += 1
        current = [it for it in group.running_voters() if it.is_current and it.state == view.state]
        applying = [it for it in current if not it.is_blocked]
        is_complete = len(group.running_voters()) == len(group.voters)
        labels = {it.label for it in prepared if not rollouts.why_not_ready(it.name, view)}
        others = [it for it in group.running_voters() if it not in applying]
        could_go_first = any(
            {it.label} != labels or it.preparation is Preparation.FAILED for it in others
        )
        if not is_complete or (len(applying) == 1 and len(group.voters) > 2 and could_go_first):
            self.fail("a member is ready too early")

    def check_startups(self):
        """At rest and with all members up, a startup has ended, or the group needs that vote."""
        group = self.group
        view = group.view()
        voters = group.running_voters()
        for member in voters:
            if view.state.is_open or member.preparation is not Preparation.PREPARED:
                continue
            name = member.name
            is_stuck = rollouts.needs_restart(name, view)
            ends = rollouts.ends_start(name, view, is_repeated=False, is_stuck=is_stuck)
            others = [it for it in voters if it is not member]
            staying = [it for it in others if it.preparation is not Preparation.FAILED]
            is_needed = any(it.is_settled for it in voters) and 2 * len(staying) <= len(voters)
            if ends and is_needed:
                self.fail(f"{name} exits although its vote is needed")
            if rollouts.why_not_ready(name, view) and not (ends or is_needed):
                self.fail(f"the startup of {name} hangs")

    def check_clean_stops(self):
        """Clean stops need no former program, if the members have not been between two labels."""
        state = self.group.expected(len(self.group.log)).state
        if state.is_open or state.label != FIRST_LABEL or state.step_index > 1:
            return
        if any(isinstance(it, SwitchStep) for it in self.group.proposals):
            return
        walk = copy.deepcopy(self, {id(self.counts): self.counts})
        for member in walk.group.running():
            walk.group.stop(member, is_clean=True)
        for member in walk.group.members.values():
            walk.start(member, "v4")
        walk.rest()
        if not walk.is_working("v4"):
            walk.fail("clean stops need the former program")
        walk.check_end()

    def is_working(self, label):
        group = self.group
        return all(
            it.is_current and it.memory.index == len(group.log) and not it.state.is_open
            for it in group.members.values()
        ) and {it.label for it in group.members.values()} == {label}

    def check_end(self):
        for member in self.group.members.values():
            self.check_state(member)
            if member.memory.history[: len(self.acknowledged)] != self.acknowledged:
                self.fail(f"{member.name} has lost an acknowledged command")

    # -- the operator --------------------------------------------------------------------------

    def complete(self):
        group = self.group
        self.events.append("END")
        self.check_silent_members()
        for member in [*group.members.values()]:
            if member.is_frozen:
                self.freeze(member)
            elif not member.is_up:
                self.start(member, member.label)
        if self.lost and self.lost.name in group.voters:
            self.rest()
        if self.lost and self.lost.name in group.voters:
            group.remove(self.lost)
        for _ in range(REMEDIES_MAX):
            self.rest()
            view = group.view()
            if self.is_working(view.state.label):
                return self.check_end()
            self.check_startups()
            self.counts["former program"] += not view.has_state
            member, label = self.remedy()
            member.has_bad_host = member.has_odd_host = False
            self.start(member, label)
        return self.fail("the remedies do not end")

    def check_silent_members(self):
        """While a minority stays silent, commands resume, or the status names a step."""
        group = self.group
        self.rest()
        voters = group.running_voters()
        if not group.has_leader or any(it.is_settled for it in voters):
            return
        state = group.view().state
        has_old = any(it.is_current and it.state == state and not it.is_blocked for it in voters)
        if state.is_automatic and has_old:
            self.fail("the switch is stuck, although the old program could serve")
        self.remedy()

    def remedy(self):
        return next_restart(self.group) or self.fail("the switch is stuck without a remedy")


def walk(seeds):
    """Run the walks, and return what has occurred in them."""
    counts = Counter()
    for seed in seeds:
        Walk(seed, counts).run()
    return counts


if __name__ == "__main__":
    print(walk(range(int(sys.argv[1]))))
