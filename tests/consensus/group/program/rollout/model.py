"""Walks at random through the states of a group whose members follow the rules of a rollout.

Members stop, crash, lose their disks and start with any of three programs, between any two steps of
their work. At the end an operator restarts members as the rules advise, and the group must work.
There are too many states to search them all, as the model of a switch does.

`python -m tests.consensus.group.program.rollout.model WALKS` runs so many walks.
"""

import copy
import sys
from collections import Counter
from random import Random

from consensus.group.program.rollout import rules as rollouts
from consensus.group.program.rollout.rules import Preparation, Wait
from consensus.group.program.switch import rules
from consensus.group.program.switch.rules import Action, SwitchStep
from tests.consensus.group.program.rollout.model_group import ModelGroup
from tests.consensus.group.program.rollout.model_member import FIRST_LABEL, Command

LABELS = (FIRST_LABEL, "v2", "v2", "v2", "v3")
EVENTS = 14
ROUNDS_MAX = 100
REMEDIES_MAX = 15


class Walk:
    """``counts`` says what has occurred, so that a test can tell that the walks reach it."""

    def __init__(self, seed, counts):
        self.random = random = Random(seed)
        names = "abcde"[: random.choice([3] * 8 + [1, 2, 4, 5])]
        failing = {"v2": random.choice(["early", "trial", "handover"])}
        self.group = ModelGroup(names, failing if random.random() < 0.25 else {})
        self.counts = counts
        self.events = [f"seed {seed}", str(self.group.failing)]
        self.acknowledged = ()
        """The longest history that a member has had after a command."""
        self.lost = None
        self.has_crashed = False
        self.may_need_log = random.random() < 0.15
        self.upgraded = set()
        """The members that have got their labels since they were last current."""

    def fail(self, text):
        lines = [f"{name}: {it}" for name, it in self.group.view().switches.items()]
        lines += [f"{at}: {entry}" for at, entry in self.group.log.items()]
        raise AssertionError("\n".join([text, ", ".join(self.events), *lines]))

    def run(self):
        random = self.random
        operations = [self.restart] * 5 + [self.command] * 3
        operations += [self.stop, self.stop_all, self.elect, self.lose_disk, self.answer_request]
        operations = [each for each in operations if random.random() < 0.8]
        for _ in range(random.randint(1, EVENTS)):
            random.choice([self.restart, *operations])(
                random.choice([*self.group.members.values()])
            )
            self.work(random.choice([0, 3, 10, 30, 100]))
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

    def restart(self, member):
        self.stop(member)
        self.start(member, self.random.choice([member.label, *LABELS]))

    def start(self, member, label):
        if member is self.lost:
            return
        if member.is_up:
            self.group.stop(member, is_clean=True)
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
        if member.is_up and member.is_current and not member.state.is_open:
            self.events.append(f"command {member.name}")
            needs_log = self.may_need_log and member.label == FIRST_LABEL
            self.group.proposals.append(Command(member.label, needs_log))

    def elect(self, member):
        self.events.append(f"elect {member.name}")
        self.group.leader = member.name
        del self.group.proposals[self.random.randrange(3) :]

    def lose_disk(self, member):
        if self.lost is None and len(self.group.voters) > 2:
            self.events.append(f"lose {member.name}")
            member.is_up = False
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
        if not group.has_leader and group.running():
            group.leader = self.random.choice(group.running()).name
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
        for task, member in tasks:
            proposals = [*group.proposals]
            if group.perform(task, member):
                self.check_state(member)
                self.check_begin([it for it in group.proposals if it not in proposals])
                self.check_readiness()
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
        if len(group.running()) < len(group.voters):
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
        if history and "runs" in history[-1]:
            self.acknowledged = max(self.acknowledged, history, key=len)

    def check_begin(self, proposals):
        for step in proposals:
            if step.action is Action.BEGIN:
                members = [it for it in self.group.running() if it.label == step.label]
                voters = [it for it in members if it.name in self.upgraded]
                if 2 * len(voters) <= len(self.group.voters):
                    self.fail("Begin without a majority of new programs")

    def check_readiness(self):
        """After any further stop, a voter must still be able to apply the commands."""
        group = self.group
        prepared = [it for it in group.running() if it.preparation is Preparation.PREPARED]
        if not (prepared and group.has_leader):
            return
        view = group.view()
        if view.state.is_migrating or all(rollouts.why_not_ready(it.name, view) for it in prepared):
            return
        self.counts["ready"] += 1
        current = [it for it in group.running() if it.is_current and it.state == view.state]
        applying = [it for it in current if not it.is_blocked]
        is_complete = len(group.running()) == len(group.voters)
        if not is_complete or (len(applying) == 1 and len(group.voters) > 2):
            self.fail("a member is ready too early")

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
        for member in [*group.members.values()]:
            if not member.is_up:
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
            name, label = self.remedy(view)
            self.start(group.members[name], label)
        return self.fail("the remedies do not end")

    def remedy(self, view):
        """Return the member that the status names, and the program with which it must start."""
        state = view.state
        members = view.switches
        if not rules.state_holders(members):
            self.counts["former program"] += 1
            name = min(name for name in members if members[name].state == state)
            return name, members[name].needed_label
        for name in view.voters:
            if view.rollouts[name].preparation and (remedy := self.remedy_of(name, view)):
                return remedy
        wanted = state.next_label or state.label
        for name in view.voters:
            if members[name].label not in (state.label, wanted):
                return name, wanted
        if state.is_automatic and not view.holders(state.label):
            return min(members), state.label
        return self.fail("the switch is stuck")

    def remedy_of(self, name, view):
        label = view.switches[name].label
        wait = rollouts.why_not_ready(name, view)
        self.counts[str(wait)] += 1
        if wait is Wait.ABORTED and label not in self.group.failing:
            return name, label
        if wait is not None and wait.is_failure:
            return name, view.state.label
        if wait not in (None, Wait.LAST_SERVING):
            return None
        if label in self.group.failing:
            return name, view.state.label
        other = (rollouts.idle_voters(label, view) or rollouts.serving_voters(view))[0]
        return other, view.state.label if view.switches[other].label == label else label


def walk(seeds):
    """Run the walks, and return what has occurred in them."""
    counts = Counter()
    for seed in seeds:
        Walk(seed, counts).run()
    return counts


if __name__ == "__main__":
    print(walk(range(int(sys.argv[1]))))
