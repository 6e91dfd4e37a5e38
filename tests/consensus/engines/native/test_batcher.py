"""Which proposals and commit updates a leader delays, and when it releases them."""

from __future__ import annotations

import pytest

from consensus.engines.native.proposals.batcher import DELAYED_BYTES_MAX, DELAYED_COMMANDS_MAX
from consensus.engines.native.proposals.batches import encode_batch
from consensus.errors import NotLeader
from consensus.raft.configuration import Configuration
from consensus.raft.election import become_follower
from consensus.raft.messages import (
    AnyMessage,
    AppendEntries,
    EntryKind,
    Heartbeat,
    HeartbeatResponse,
    Propose,
    ProposeRejected,
)
from consensus.types import RemoveMember
from tests.consensus.engines.native.member import Member, acknowledge, leader, proposal, propose


def forwarded(request: int, *sequences: int, term: int = 1, text: str = "") -> Propose:
    """Proposals that "a" forwards to the leader."""
    commands = tuple(encode_batch([proposal(sequence, text)]) for sequence in sequences)
    return Propose(sender="a", receiver="b", term=term, request=request, commands=commands)


def appended(messages: list[AnyMessage], to: str = "a") -> list[int]:
    """The number of entries in each AppendEntries to a member that has any."""
    return [
        len(message.entries)
        for message in messages
        if isinstance(message, AppendEntries) and message.receiver == to and message.entries
    ]


def in_log(member: Member) -> int:
    """The number of commands in the leader's log."""
    log = member.driver.core.log
    entries = log.slice(log.snapshot.index + 1, log.last_index + 1)
    return sum(entry.kind is EntryKind.COMMAND for entry in entries)


def test_proposal_is_not_delayed_without_a_round() -> None:
    member = leader()
    propose(member, 1)
    assert in_log(member) == 1
    assert not member.driver.has_delayed


def test_proposals_of_one_turn_share_a_message() -> None:
    member = leader()
    member.sent.clear()
    member.driver.submit([proposal(1)])
    member.driver.receive(forwarded(1, 2))
    member.driver.receive(forwarded(2, 3))
    member.driver.process_events()
    assert appended(member.sent) == [3]


def test_single_member_writes_proposals_of_one_turn_together() -> None:
    member = Member("b", bootstrap=Configuration.of("b"))
    member.driver.core.campaign()
    member.driver.process_events()
    before = len(member.log_files.operations)
    for number in (1, 2, 3):
        member.driver.submit([proposal(number)])
    member.driver.process_events()
    syncs = [o for o in member.log_files.operations[before:] if o.kind == "sync"]
    assert len(syncs) == 1
    assert member.host.commands == ["c1", "c2", "c3"]


def test_proposals_during_a_round_share_a_message_after_it() -> None:
    member = leader()
    propose(member, 1)
    propose(member, 2)
    member.receive(forwarded(1, 3, 4))
    assert in_log(member) == 1
    assert member.driver.has_delayed
    member.sent.clear()
    acknowledge(member)
    assert member.host.commands == ["c1"]
    assert appended(member.sent) == [3]  # with the news that the first one is committed
    acknowledge(member)
    assert member.host.commands == ["c1", "c2", "c3", "c4"]
    assert not member.driver.has_delayed


def busy_leader() -> Member:
    """A leader whose round of six commands has ended, while two others were delayed."""
    member = leader()
    member.receive(forwarded(1, *range(1, 7)))
    member.receive(forwarded(2, 7, 8))
    acknowledge(member)
    assert len(member.host.commands) == in_log(member) == 6
    assert member.driver.has_delayed_proposals
    return member


def test_busy_leader_waits_for_the_callers_of_the_last_round() -> None:
    member = busy_leader()
    member.receive(forwarded(3, 9, 10, 11))
    assert in_log(member) == 6
    member.sent.clear()
    propose(member, 12)
    assert appended(member.sent) == [6]


def test_busy_leader_does_not_wait_for_callers_that_stay_away() -> None:
    member = busy_leader()
    member.driver.release_delayed()
    member.driver.process_events()
    assert in_log(member) == 8


def test_busy_leader_extends_its_wait_once_while_callers_arrive() -> None:
    member = busy_leader()
    for number, commands in ((9, 6), (10, 10)):
        member.receive(forwarded(number, number))
        member.driver.release_delayed()
        member.driver.process_events()
        assert in_log(member) == commands


def test_busy_leader_does_not_wait_after_it_was_deposed() -> None:
    member = busy_leader()
    become_follower(member.driver.core, 2, "c")
    member.driver.process_events()
    assert not member.driver.has_delayed_proposals


def test_proposal_after_a_large_round_is_not_delayed() -> None:
    member = leader()
    member.receive(forwarded(1, *range(1, 21)))
    acknowledge(member)
    propose(member, 21)
    assert in_log(member) == 21


def test_callers_are_concurrent_if_a_request_comes_during_a_round() -> None:
    member = leader()
    for number in (1, 2):
        propose(member, number)
        acknowledge(member)
    propose(member, 3)
    assert not member.driver.has_concurrent_callers
    member.driver.read_index(lambda _: None)
    assert member.driver.has_concurrent_callers
    member.driver.tick()
    assert not member.driver.has_concurrent_callers


def test_release_before_the_end_of_the_round() -> None:
    member = leader()
    propose(member, 1)
    propose(member, 2)
    member.driver.release_delayed()
    member.driver.process_events()
    assert in_log(member) == 2
    assert member.host.commands == []


def test_delayed_proposals_of_this_node_share_an_entry() -> None:
    member = leader()
    propose(member, 1)
    for number in (2, 3):
        propose(member, number)
    member.receive(forwarded(1, 4))
    propose(member, 5)
    member.sent.clear()
    acknowledge(member)
    assert appended(member.sent) == [3]
    acknowledge(member)
    assert member.host.commands == ["c1", "c2", "c3", "c4", "c5"]


def test_tick_releases_delayed_proposals() -> None:
    member = leader()
    propose(member, 1)
    propose(member, 2)
    member.driver.tick()
    member.driver.process_events()
    assert in_log(member) == 2


@pytest.mark.parametrize("text", ["", "x" * (DELAYED_BYTES_MAX // 8)], ids=["empty", "long"])
@pytest.mark.slow_variants
def test_limits_on_delayed_proposals(text: str) -> None:
    member = leader()
    propose(member, 1)
    for number in range(DELAYED_COMMANDS_MAX + 1):
        member.receive(forwarded(number, 2 + number, text=text))
        held = 1 + number - (in_log(member) - 1)
        assert held <= DELAYED_COMMANDS_MAX
        assert held * len(text) < DELAYED_BYTES_MAX
    assert in_log(member) > 1


def test_deposed_leader_forwards_its_delayed_proposals() -> None:
    """Only the leader of the term in which a command was sent may append it."""
    member = leader()
    propose(member, 1)
    propose(member, 2)
    member.receive(forwarded(1, 3))
    sent = member.receive(
        Heartbeat(sender="c", receiver="b", term=2, leader_commit=0, round=1),
    )
    (passed_on,) = [message for message in sent if isinstance(message, Propose)]
    assert passed_on.receiver == "c"
    assert passed_on.commands == (encode_batch([proposal(2)]),)
    assert in_log(member) == 1
    assert not member.driver.has_delayed


def test_leader_without_majority_drops_its_delayed_proposals() -> None:
    member = leader()
    propose(member, 1)
    propose(member, 2)
    core = member.driver.core
    become_follower(core, core.term, None)
    member.driver.process_events()
    assert isinstance(member.host.outcomes[2], NotLeader)
    assert 1 not in member.host.outcomes  # it is in the log: nobody can tell yet


def test_duplicate_forwarded_proposal_is_appended_once() -> None:
    member = leader()
    propose(member, 1)
    member.receive(forwarded(7, 2))
    member.receive(forwarded(7, 2))
    acknowledge(member)
    acknowledge(member)
    assert member.host.commands == ["c1", "c2"]


def test_delayed_proposals_are_appended_before_a_leadership_transfer() -> None:
    member = leader()
    propose(member, 1)
    propose(member, 2)
    member.receive(forwarded(1, 3))
    member.driver.transfer_leadership("a")
    member.driver.process_events()
    assert in_log(member) == 3
    assert member.host.outcomes == {}


def test_delayed_proposals_are_appended_before_a_change_of_members() -> None:
    member = leader()
    hear_all(member)
    propose(member, 1)
    member.receive(forwarded(1, 2))
    member.driver.change_members([RemoveMember("a")])
    member.driver.process_events()
    assert in_log(member) == 2


def test_removed_leader_refuses_proposals_at_once() -> None:
    """After its removal nobody could report that a command was not appended."""
    member = leader()
    hear_all(member)
    member.driver.change_members([RemoveMember("b")])
    member.driver.process_events()
    said = member.receive(forwarded(1, 2))
    assert [message.request for message in said if isinstance(message, ProposeRejected)] == [1]


def hear_all(member: Member) -> None:
    """Let all members respond to the leader, which changes of members require."""
    for peer in "ac":
        member.receive(HeartbeatResponse(sender=peer, receiver="b", term=1, round=0))


def told(member: Member) -> dict[str, int]:
    """The last commit index that was sent to each member."""
    return {
        message.receiver: message.leader_commit
        for message in member.sent
        if isinstance(message, AppendEntries)
    }


def forward(member: Member, sender: str, request: int) -> None:
    """Receive a proposal that another member forwards."""
    commands = (encode_batch([proposal(request)]),)
    member.receive(Propose(sender=sender, receiver="b", term=1, request=request, commands=commands))


def settled() -> Member:
    """A leader whose followers know its commit index."""
    member = leader()
    acknowledge(member, "c")
    member.driver.release_delayed()
    member.driver.process_events()
    assert not member.driver.has_delayed
    return member


def test_commit_index_is_sent_with_the_next_entries() -> None:
    member = settled()
    propose(member, 1)
    acknowledge(member)
    commit = member.driver.core.commit_index
    assert member.host.commands == ["c1"]
    assert told(member) == {}
    assert member.driver.has_delayed
    member.sent.clear()
    propose(member, 2)
    assert told(member) == {"a": commit, "c": commit}
    assert not member.driver.has_delayed


def test_forwarding_member_gets_the_commit_index_after_the_leaders_sync() -> None:
    member = settled()
    forward(member, "c", 1)
    log = member.driver.core.log
    assert told(member) == {"a": log.last_index - 1, "c": log.last_index}
    acknowledge(member)
    assert told(member) == {}


def test_forwarding_learner_gets_the_commit_index_at_once() -> None:
    """A learner and the leader are no majority."""
    member = leader(bootstrap=Configuration.of("abc", "l"))
    forward(member, "l", 1)
    acknowledge(member, "l")
    last = member.driver.core.log.last_index
    assert told(member).get("l", 0) < last
    acknowledge(member)
    assert told(member) == {"l": last}


def test_commit_index_is_delayed_after_the_forwarded_proposal() -> None:
    member = settled()
    forward(member, "c", 1)
    acknowledge(member)
    propose(member, 2)
    acknowledge(member)
    assert told(member) == {}


def test_forwarding_member_gets_the_commit_of_a_delayed_proposal() -> None:
    member = settled()
    propose(member, 1)
    forward(member, "c", 2)
    acknowledge(member)  # of the first: the second goes now
    assert member.host.commands == ["c1"]
    assert told(member)["c"] == member.driver.core.log.last_index


def test_commit_index_is_released_without_further_entries() -> None:
    member = settled()
    propose(member, 1)
    acknowledge(member)
    member.driver.release_delayed()
    member.driver.process_events()
    commit = member.driver.core.commit_index
    assert told(member) == {"a": commit, "c": commit}
    assert not member.driver.has_delayed
