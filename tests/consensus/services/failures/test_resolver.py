"""The invariants of the resolver, without a running group."""

import json
from concurrent.futures import wait
from itertools import chain, islice
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from consensus import ReadFailed
from consensus.engine import TransferControl
from consensus.machines.adapter import adapter_of
from consensus.machines.outcomes.errors import UncertainFailure
from consensus.machines.outcomes.results import failure_result
from consensus.node.layer import Pause
from consensus.services.failures.decisions import Decisions
from consensus.services.failures.pauses import Pauses
from consensus.services.failures.resolver import Resolver
from consensus.services.failures.voter import Voter
from consensus.services.failures.votes import Vote
from consensus.types import Entry
from tests.consensus.services.failures.machines import Shelf

COMMAND = Entry(1, 5, 0, b"")


def advance(steps):
    """Return the first pause of the steps, or their result."""
    try:
        while not isinstance(step := next(steps), Pause):
            wait([step] if step else [])
    except StopIteration as end:
        return end.value
    return step


class Member:
    """A resolver and a machine. The test delivers the votes, so there are no background tasks."""

    def __init__(self, directory, *, log_index=0, applied_index=0, pause_at=0, release=(0, 9)):
        members = [SimpleNamespace(id=name, learner=False) for name in "ab"]
        status = SimpleNamespace(term=1, log_index=log_index, members=members)
        engine = SimpleNamespace(data_directory=directory, node_id="a", status=lambda: status)
        engine.transfer_control = TransferControl(engine)
        self.decisions = Decisions(directory, pause_at)
        self.pauses, self.voter = Pauses(engine, self.decisions, lambda _: None), Mock(Voter)
        self.voter.tasks, parts = Mock(), SimpleNamespace(engine=engine)
        self.shelf, self.resolver = (
            Shelf(),
            Resolver(
                parts, self.decisions, self.pauses, self.voter, SimpleNamespace(release=release)
            ),
        )
        self.decisions.load()
        advance(self.resolver.open_steps(status, applied_index))

    def effect_steps(self):
        yield None
        return "".join(self.shelf.items) or "empty"

    def apply(self, entries):
        yield None
        self.shelf.items += ["first", "second"]
        return [None]

    def settle(self, failure=None):
        options = {"is_stored": False, "adapter": adapter_of(self.shelf)}
        return self.resolver.settle(COMMAND, failure, self.apply, self.effect_steps, **options)

    def skip(self, index, name=""):
        """Log a skip of the command at ``index``, and return the steps that carry it out."""
        self.resolver.read_ahead(Vote(index, "a", "skipped", skips=1).encode(), 8)
        options = {"is_stored": False, "adapter": adapter_of(self.shelf), "name": name}
        entry = Entry(1, index, 0, b"")
        return self.resolver.settle(entry, None, self.apply, self.effect_steps, **options)

    def fail(self):
        self.shelf.items.append("first")
        return self.settle(UncertainFailure(MemoryError(), failure_result(MemoryError())))

    def deliver(self, *voters, members="ab", outcome="failed", skips=0):
        """Log one vote of each voter after the command, and return the last entry."""
        for index, name in enumerate(voters, 6):
            vote = Vote(COMMAND.index, name, outcome, "first", [*members], skips).encode()
            self.resolver.read_ahead(vote, index)
        return Entry(1, index, 0, vote)


@pytest.fixture
def start(tmp_path):
    members = []

    def start(**options):
        members.append(Member(tmp_path, **options))
        return members[-1]

    yield start
    for member in members:
        member.decisions.files.close()


def test_queries_are_refused_from_the_failure_until_the_verdict_is_on_disk(start, tmp_path):
    member = start()
    for step in member.fail():
        with pytest.raises(ReadFailed, match="index 5"):
            member.pauses.check_state()
        if isinstance(step, Pause):
            member.deliver("a", "b")
        wait([step] if step else [])
    member.pauses.check_state()
    notes = json.loads((tmp_path / "failures.json").read_text())
    assert notes["by_index"]["5"]["verdict"]["outcome"] == "failed"


@pytest.mark.parametrize("has_continued", [False, True])
def test_a_replay_has_the_state_of_the_failure_although_the_command_would_succeed(
    start, has_continued
):
    member = start()
    steps = member.fail()
    assert isinstance(advance(steps), Pause)
    if has_continued:
        member.deliver("a", "b")
        advance(steps)
    restarted = start(log_index=7)
    restarted.deliver("a", "b")
    assert advance(restarted.settle())["failed"]["error"] == "MemoryError"
    assert restarted.shelf.items == ["first"]


def test_a_damaged_state_is_not_loaded(start, tmp_path):
    advance(start().fail())
    (path,) = tmp_path.glob("failed-5-*.state")
    path.write_bytes(path.read_bytes().replace(b"first", b"wrong"))
    restarted = start(log_index=7)
    restarted.deliver("a", "b")
    assert isinstance(advance(restarted.settle()), Pause)
    assert "needs the state" in restarted.pauses.problem()


@pytest.mark.parametrize("steps_before_crash", range(4))
def test_a_crash_does_not_bring_back_a_state_from_before_a_skip(start, steps_before_crash):
    advance(start().fail())
    for step in islice(start(log_index=8).skip(4), steps_before_crash):
        wait([step])
    for _ in range(2):
        restarted = start(log_index=8)
        restarted.deliver("a", "b")
        advance(restarted.skip(4))
        assert isinstance(advance(restarted.settle()), Pause)
        assert restarted.shelf.items == []


def test_a_skip_before_the_activation_keeps_the_state_of_a_later_failure(start):
    advance(start().fail())
    restarted = start(log_index=8, release=(0, 8))
    restarted.deliver("a", "b")
    advance(restarted.skip(4))
    assert advance(restarted.settle())["failed"]["error"] == "MemoryError"
    assert restarted.shelf.items == ["first"]


@pytest.mark.parametrize("skipped", [(6, ""), (4, "other")], ids=["later", "other machine"])
def test_a_state_without_the_skipped_command_is_still_loaded(start, skipped):
    advance(start().fail())
    advance(start(log_index=8).skip(*skipped))
    restarted = start(log_index=8)
    restarted.deliver("a", "b")
    assert advance(restarted.settle())["failed"]["error"] == "MemoryError"
    assert restarted.shelf.items == ["first"]


@pytest.mark.parametrize("steps_before_vote", range(4))
def test_a_member_pauses_whenever_its_skip_is_replaced(start, steps_before_vote):
    member = start(log_index=8)
    steps = member.skip(4)
    for step in islice(steps, steps_before_vote):
        wait([step])
    vote = Vote(4, "b", "skipped", "other", skips=2).encode()
    member.resolver.read_ahead(vote, 9)
    at_vote = member.resolver.vote_steps(Entry(1, 9, 0, vote))
    assert isinstance(advance(chain(steps, at_vote)), Pause)


@pytest.mark.parametrize("can_save", [True, False])
def test_a_state_that_is_reached_again_after_a_skip_is_loaded(start, monkeypatch, can_save):
    advance(start().fail())
    member = start(log_index=8)
    advance(member.skip(4))
    if not can_save:
        monkeypatch.setattr(
            "consensus.services.failures.states.freeze", Mock(side_effect=MemoryError)
        )
    advance(member.fail())
    restarted = start(log_index=8)
    restarted.deliver("a", "b")
    assert advance(restarted.settle())["failed"]["error"] == "MemoryError"


def test_a_state_is_removed_when_no_replay_reaches_its_command(start, tmp_path):
    advance(start().fail())
    advance(start(log_index=7).skip(4))
    start(log_index=7, applied_index=4)
    assert sorted(path.suffix for path in tmp_path.glob("failed-*")) == [".outdated", ".state"]
    start(log_index=7, applied_index=5)
    assert not [*tmp_path.glob("failed-*")]


def test_a_member_that_has_never_started_does_not_count_as_failed(start):
    member = start()
    advance(steps := member.fail())
    member.deliver("a", "b", members="abd")
    assert isinstance(advance(steps), Pause)
    assert "d may have applied it" in member.pauses.problem()


@pytest.mark.parametrize(
    ("snapshot_index", "vote", "pauses"),
    [(5, {}, False), (4, {}, True), (5, {"outcome": "skipped", "skips": 1}, True)],
)
def test_a_member_without_a_note_pauses_only_if_it_may_have_the_command(
    start, snapshot_index, vote, pauses
):
    member = start(applied_index=snapshot_index)
    deciding = member.deliver("a", members="a", **vote)
    assert isinstance(advance(member.resolver.vote_steps(deciding)), Pause) == pauses
