"""Leader priority on cores whose time and network the test controls."""

from __future__ import annotations

from collections import Counter

import pytest

from consensus.engines.native.priority import STABLE_TIMEOUTS, WAIT_TIMEOUTS, LeaderPriority
from consensus.raft.messages import HeartbeatResponse, RequestVote, TimeoutNow
from tests.consensus.raft.group import Group, Observer

TIMEOUT_TICKS = 4
HOLD_TIMEOUTS = 50
SOON = WAIT_TIMEOUTS + 5
"""Election timeouts for an election, the first wait and a transfer."""


class Members(Observer):
    """A group that "a" leads at first. ``reached`` limits how far a member's machine gets."""

    def __init__(self, voters="abc", learners="", **priorities):
        self.group = Group(voters, learners, settings={"election_timeout_ticks": TIMEOUT_TICKS})
        self.group.observer = self
        self.priorities = priorities
        self.reached = {}
        self.messages = []
        self.is_lost = lambda message: False
        self.parts = {name: self._part(name) for name in self.group.members}
        self.group.elect("a")

    def sent(self, message):
        self.messages.append(message)

    def _part(self, name):
        return LeaderPriority(
            self.group[name],
            self.priorities.get(name, 0),
            lambda index: index <= self.reached.get(name, index),
            HOLD_TIMEOUTS * TIMEOUT_TICKS,
        )

    def restart(self, name):
        self.group.restart(name)
        self.parts[name] = self._part(name)

    @property
    def leader(self):
        running = set(self.group.members) - self.group.cut
        return next((name for name in running if self.group[name].is_leader), None)

    @property
    def transfers(self):
        """The number of attempts by target."""
        attempts = {(it.receiver, it.term) for it in self.messages if type(it) is TimeoutNow}
        return Counter(target for target, _ in attempts)

    def run(self, timeouts, *, load=False):
        group = self.group
        for _ in range(timeouts * TIMEOUT_TICKS):
            if load and self.leader and group[self.leader].transfer_target is None:
                group.propose(self.leader, "command")
            for name, part in self.parts.items():
                group[name].tick()
                part.tick(group[name].applied_index)
            group.run()
            while group.drop(self.is_lost) + group.deliver():
                pass


@pytest.mark.parametrize("load", [False, True])
def test_the_leadership_moves_once_to_the_highest_priority(load):
    members = Members(b=1, c=2)
    members.run(WAIT_TIMEOUTS, load=load)
    assert members.leader == "a"
    members.run(50, load=load)
    assert (members.leader, members.transfers) == ("c", {"c": 1})


def test_equal_priorities_move_nothing_and_need_no_further_message():
    plain, equal = Members(), Members(a=3, b=3)
    plain.run(30, load=True)
    equal.run(30, load=True)
    assert [*map(type, equal.messages)] == [*map(type, plain.messages)]
    assert not plain.transfers
    assert not any(it.priority for it in plain.messages if type(it) is HeartbeatResponse)


def test_a_learner_is_never_chosen():
    members = Members(learners="d", d=9, b=1)
    members.run(30)
    assert members.transfers == {"b": 1}


def test_a_member_whose_machine_is_behind_is_chosen_when_it_has_caught_up():
    members = Members(b=2, c=1)
    members.reached["b"] = 0
    members.run(30, load=True)
    assert members.transfers == {"c": 1}
    members.reached.clear()
    members.run(SOON, load=True)
    assert members.leader == "b"


def test_a_member_that_answers_but_lacks_entries_is_not_chosen():
    members = Members(b=1)
    members.is_lost = lambda message: message.receiver == "b" and hasattr(message, "entries")
    members.run(30, load=True)
    assert (members.leader, members.group["a"].transfer_target) == ("a", None)
    assert members.group["a"].commit_index > 30 * TIMEOUT_TICKS  # no transfer has held commands up


def test_members_without_a_priority_lead_while_the_preferred_one_is_down():
    members = Members(a=1)
    members.group.cut.add("a")
    members.run(SOON)
    assert members.leader in ("b", "c")
    members.group.cut.clear()
    members.run(2 * SOON)
    assert members.leader == "a"


def test_the_transfer_of_an_operator_holds_for_its_time():
    members = Members(a=1)
    members.group["a"].transfer_leadership("c")
    members.run(2)
    members.restart("a")
    members.run(HOLD_TIMEOUTS - 3)
    assert members.leader == "c"
    members.run(3)
    assert members.leader == "a"


def test_a_hold_ends_with_the_next_transfer():
    members = Members(a=1)
    for leader, target in "ac", "ca":
        members.group[leader].transfer_leadership(target)
        members.run(1)
    members.group["a"].transfer_leadership("c", automatic=True)
    members.run(HOLD_TIMEOUTS - 10)
    assert members.leader == "a"


def test_a_stalled_leader_returns_when_it_has_recovered_and_not_before():
    members = Members(a=1)
    members.group["a"].machine_stalled = True
    members.run(20)
    assert members.transfers.total() == 1
    members.group["a"].machine_stalled = False
    members.run(2 * SOON)
    assert members.leader == "a"


def test_a_member_that_crashes_whenever_it_leads_is_chosen_ever_more_rarely():
    members, chosen_at = Members(b=1), []
    for now in range(200):
        members.run(1)
        if members.leader == "b":
            chosen_at.append(now)
            members.group.cut.add("b")
            members.run(4)
            members.restart("b")
            members.group.cut.clear()
    assert len(chosen_at) == 5  # after 5, 10, 20, 40 and 80 election timeouts


def test_a_member_that_has_led_for_long_has_the_first_wait_again():
    members = Members(a=1)
    for led_timeouts, wait in (1, 2 * WAIT_TIMEOUTS), (STABLE_TIMEOUTS, WAIT_TIMEOUTS):
        members.run(led_timeouts)
        members.group["a"].transfer_leadership("c", automatic=True)
        members.run(wait - 1)
        assert members.leader == "c"
        members.run(3)
        assert members.leader == "a"


@pytest.mark.parametrize("lost", [TimeoutNow, RequestVote])
def test_a_member_that_cannot_win_is_tried_ever_more_rarely(lost):
    members, without_commands = Members(b=1), 0
    members.is_lost = lambda it: type(it) is lost and "b" in (it.sender, it.receiver)
    for _ in range(200):
        members.run(1)
        leader = members.leader
        without_commands += not leader or members.group[leader].transfer_target is not None
    assert members.leader in ("a", "c")
    assert 1 <= without_commands <= 25
