"""The verdict follows from the votes in the log."""

import shlex

import pytest

from consensus import CommandFailed
from consensus.machines.outcomes.errors import EXCEPTION_KEY
from consensus.machines.outcomes.results import failure_result, raise_error
from consensus.services.failures.progress import LAST_COMMANDS, ReplayProgress
from consensus.services.failures.votes import Ballot, Outcome, Vote
from tests.logs import capture_logs


def verdict_of(*votes):
    ballot = Ballot()
    for at_index, text in enumerate(votes, 10):
        member, outcome, effect, skips = text.split() + ["", "", "", "0"][len(text.split()) :]
        vote = Vote(5, member, outcome, effect, ["a", "b", "c"], int(skips))
        ballot.add(Vote.decode(vote.encode()), at_index)
    verdict = ballot.verdict
    return verdict and (verdict.outcome, verdict.effect, verdict.decided_at)


@pytest.mark.parametrize(
    ("votes", "verdict"),
    [
        (["a failed x", "b failed x"], None),
        (["a failed x", "a failed x", "b failed x"], None),
        (["a failed x", "b failed x", "c unsure"], None),
        (["a abstained", "b abstained", "c abstained"], None),
        (["a failed x", "b failed y", "c failed y"], (Outcome.FAILED, "y", 12)),
        (["a failed x", "b failed y", "c abstained"], (Outcome.FAILED, "x", 12)),
        (["a unsure", "b applied", "c failed x"], (Outcome.APPLIED, "", 11)),
        (["a failed x", "b failed x", "c failed x", "d applied"], (Outcome.FAILED, "x", 12)),
        (["a applied", "b skipped x 1", "c skipped y 1"], (Outcome.SKIPPED, "x", 11)),
        (["b skipped x 1", "a applied", "c skipped y 2"], (Outcome.SKIPPED, "y", 12)),
    ],
)
def test_the_verdict(votes, verdict):
    assert verdict_of(*votes) == verdict


def test_a_member_that_one_voter_knows_must_vote():
    ballot = Ballot()
    ballot.add(Vote(5, "a", "failed", "x", ["a", "b", "c"]), 6)
    ballot.add(Vote(5, "b", "failed", "x", ["a", "b"]), 7)
    assert (ballot.verdict, ballot.silent) == (None, ["c"])


def parts(progress, indexes, marked=()):
    found = []
    while indexes:
        found.append(part := progress.next_part(indexes, marked))
        indexes = indexes[len(part) :]
    return found


def test_the_fix_is_named_before_the_recorded_command_runs_again(tmp_path):
    ReplayProgress(tmp_path, 100, "").record(range(7, 8))
    progress = ReplayProgress(tmp_path, 100, "Give corrected code the label")
    with capture_logs() as logs:
        progress.begin(range(1, 7))
        assert logs == []
        progress.begin(range(7, 8))
    assert "periodic timer would run again. Give corrected code the label" in logs[0]["event"]


def test_a_replay_narrows_down_the_commands_at_which_it_has_ended(tmp_path):
    progress = ReplayProgress(tmp_path, 100, "")
    found = parts(progress, range(1, 121), {110})
    assert found[0] == range(1, 101 - LAST_COMMANDS)
    assert [len(part) for part in found[1:]] == [1] * LAST_COMMANDS + [9, 1, 10]
    progress.record(range(20, 23))
    assert [len(part) for part in parts(ReplayProgress(tmp_path, 100, ""), range(1, 50))] == [
        19,
        1,
        1,
        1,
        27,
    ]


def test_a_removed_member_must_vote_if_any_member_has_connected_to_it():
    ballot = Ballot()
    ballot.add(Vote(5, "a", "failed", "x", ["a", "b", "d"], never_connected=["d"]), 6)
    ballot.add(Vote(5, "b", "failed", "x", ["a", "b", "d"]), 7)
    assert (ballot.verdict, ballot.silent) == (None, ["d"])


@pytest.mark.parametrize(
    ("size", "command_bytes_max", "message"),
    [(1000, 10**7, "too large"), (10**6, 10**7, ""), (1000, 1000, "")],
)
def test_a_vote_shortens_a_large_error(size, command_bytes_max, message):
    details = {"classes": ["MemoryError"], "values": {"document": "x" * size}}
    result = {**failure_result(MemoryError("too large")), EXCEPTION_KEY: details}
    encoded = Vote(5, "a", "failed").with_result(result, command_bytes_max).encode()
    assert len(encoded) <= min(4096, command_bytes_max)
    with pytest.raises(CommandFailed) as raised:
        raise_error(Vote.decode(encoded).result)
    assert (raised.value.error, raised.value.message) == ("MemoryError", message)


def test_a_shell_does_not_split_the_directory_in_the_suggested_skip(tmp_path, caplog):
    (directory := tmp_path / "Ada's data").mkdir()
    ReplayProgress(directory, 100, "").record(range(7, 8))
    ReplayProgress(directory, 100, "")
    command = caplog.text.split("`")[1]
    assert shlex.split(command) == ["raftyard", "skip", "7", "--data-dir", str(directory)]
