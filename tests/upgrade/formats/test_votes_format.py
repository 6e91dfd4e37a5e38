"""Logged votes keep their verdicts. Format 2 adds roles and connections, and 3 the error."""

import pytest

from consensus.machines.outcomes.results import failure_result
from consensus.services.failures.votes import PREFIX, Ballot, Vote
from tests.upgrade.make_samples import STORED

ERROR = failure_result(MemoryError("too large"))


@pytest.mark.parametrize(
    ("name", "effect", "result"),
    [("votes-1.txt", "of x", None), ("votes-2.txt", "of a", None), ("votes-3.txt", "of a", ERROR)],
)
def test_the_verdict(name, effect, result):
    ballot = Ballot()
    for index, line in enumerate((STORED / name).read_bytes().splitlines(), 6):
        ballot.add(Vote.decode(PREFIX + line), index)
    assert (ballot.verdict.effect, ballot.verdict.decided_at) == (effect, 7)
    assert ballot.result == result
