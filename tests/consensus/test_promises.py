"""Statements of GUARANTEES.md that the tests of the single components do not prove."""

from types import SimpleNamespace

import pytest

from consensus import (
    MethodMachine,
    OutcomeUnknown,
    ProposalDropped,
    ReadFailed,
    Refused,
    command,
    context,
    events,
    proxy,
    query,
    with_options,
)
from consensus.errors import GroupUnhealthy
from consensus.hosting.leader import prepare_rebuild
from consensus.problems import Code
from consensus.raft.changes import next_configuration
from consensus.types import AddMember, RemoveMember
from statemachines.sqlite import SqliteMachine
from tests.consensus.calls.ledger import Ledger
from tests.consensus.hosting.shop import NEW_ARGUMENT
from tests.consensus.hosting.shop import release as release
from tests.consensus.raft.elections import elected

WAIT_S = 60
BRIEF_S = 0.2
"""The timeout of a call that cannot succeed, however long it waits."""


def follower_of(group):
    return min(set(group.names) - {group.leader()})


@pytest.mark.parametrize("is_leader", [False, True])
def test_a_member_without_a_quorum_answers_only_serializable_queries(replica_group, is_leader):
    group = replica_group(Ledger)
    ledger = group.proxy(Ledger)
    ledger.book("a")
    group.settle()
    name = group.leader() if is_leader else follower_of(group)
    alone = with_options(group.proxy(Ledger, member=name), timeout_s=BRIEF_S)
    group.partition(name)
    with pytest.raises(ReadFailed):
        alone.balance("a")
    with pytest.raises((ProposalDropped, OutcomeUnknown)):
        alone.announce("lost")
    assert ledger.book("a") == 2
    assert with_options(alone, consistency="serializable", timeout_s=WAIT_S).balance("a") == 1
    group.heal(wait=False)
    assert with_options(alone, timeout_s=WAIT_S).balance("a") == 2
    group.settle()


@pytest.mark.parametrize("consistency", ["linearizable", "serializable"])
def test_streams_do_not_go_back_on_a_member_that_is_behind(replica_group, consistency):
    group = replica_group(Ledger)
    group.proxy(Ledger).book("a")
    group.settle()
    serving, behind = group.leader(), follower_of(group)
    caller = SimpleNamespace(_get_dispatcher=lambda: group.replicas[serving]._get_dispatcher())
    ledger = proxy(caller, Ledger, timeout_s=WAIT_S, consistency=consistency)
    group.partition(behind)
    ledger.book("a")
    with ledger.balance.watch("a") as balances, events(ledger, after=0) as bookings:
        equal = ledger.balance.watch("a")
        assert balances.get(WAIT_S) == equal.get(WAIT_S) == 2
        assert [bookings.get(WAIT_S).value.balance for _ in range(2)] == [1, 2]
        serving = behind
        for stream in balances, equal, bookings:
            with pytest.raises(TimeoutError):
                stream.get(BRIEF_S)
        group.heal()
        ledger.book("a")
        assert balances.get(WAIT_S) == equal.get(WAIT_S) == bookings.get(WAIT_S).value.balance == 3


class Announcing:
    @command
    def add(self, text: str) -> None:
        self.keep(text)
        context.emit(text)
        if text == "refused":
            raise Refused(text)


class InMemory(Announcing, MethodMachine):
    def __init__(self):
        self.texts = []

    def keep(self, text):
        self.texts.append(text)

    @query
    def read(self):
        return self.texts


class Keeping(InMemory, atomic=False):
    pass


class OnDisk(Announcing, SqliteMachine):
    migrations = ("CREATE TABLE texts (text)",)

    def keep(self, text):
        self.db.execute("INSERT INTO texts VALUES (?)", (text,))

    @query
    def read(self):
        return [text for (text,) in self.db.execute("SELECT text FROM texts ORDER BY rowid")]


@pytest.mark.parametrize(
    ("machine", "kept"), [(InMemory, []), (Keeping, ["refused"]), (OnDisk, [])]
)
def test_an_exception_discards_the_events_and_the_changes(replica_group, machine, kept):
    texts = replica_group(machine, size=1, checking=False).proxy(machine)
    with events(texts) as stream:
        with pytest.raises(Refused):
            texts.add("refused")
        texts.add("accepted")
        assert stream.get(WAIT_S).value == "accepted"
    assert texts.read() == [*kept, "accepted"]


def test_a_call_with_an_argument_that_cannot_be_stored_is_not_applied(replica_group):
    ledger = replica_group(Ledger, size=1).proxy(Ledger)
    with pytest.raises(TypeError, match="cannot be replicated"):
        ledger.echo([object()])
    assert ledger.echo([1]) == [1]


def test_a_member_restarts_with_its_last_code_despite_an_incompatibility(replica_group, release):
    same_label = ("(MethodMachine)", '(MethodMachine, label="v1")')
    first = release(same_label)
    second = release(same_label, NEW_ARGUMENT, ("self.remind, user,", "self.remind, user, 'en',"))
    group = replica_group(first.Shop)
    group.restart("a", machines=[second.Shop])
    group.proxy(first.Shop, member="b").order("ann")
    group.settle()
    group.replicas["a"].rebuild()  # it receives a timer that its own code cannot run
    group.restart("a")
    assert Code.PROGRAM_CHANGED in {each.code for each in group.replicas["a"].status().problems}
    group.stop()  # so that no member reports a further problem
    assert {each.code for each in group.problems()} <= {Code.CODE_DIFFERS, Code.PROGRAM_CHANGED}


def test_a_second_rebuild_waits_for_one_that_was_only_granted(replica_group, monkeypatch):
    monkeypatch.setattr("consensus.raft.changes.REBUILD_ELECTION_TIMEOUTS", 10**6)
    group = replica_group(Ledger, election_timeout_ms=2000)
    first, second = sorted(set(group.names) - {group.leader()})
    group.replicas[first]._run(lambda node: prepare_rebuild(node, WAIT_S))
    with pytest.raises(GroupUnhealthy, match="not rebuilt"):
        group.replicas[second]._run(lambda node: prepare_rebuild(node, 0))


def test_only_the_strict_check_rejects_a_removal_that_ends_the_quorum():
    strict, lenient = (elected(strict=each)["a"] for each in (True, False))
    strict.progress["b"].active_tick = lenient.progress["b"].active_tick = -100
    with pytest.raises(GroupUnhealthy):
        next_configuration(strict, [RemoveMember("c")])
    assert next_configuration(lenient, [RemoveMember("c")]).voters == ("a", "b")


def test_a_single_voter_accepts_a_second_one_that_has_not_started():
    leader = elected("a", strict=True)["a"]
    assert next_configuration(leader, [AddMember("b", "b:1")]).voters == ("a", "b")
