"""Logged votes keep their verdicts. Those of format 2 record roles and connections."""

import pytest

from consensus.group.failures.votes import PREFIX, Ballot, Vote
from tests.upgrade.make_samples import STORED


@pytest.mark.parametrize(("name", "effect"), [("votes-1.txt", "of x"), ("votes-2.txt", "of a")])
def test_the_verdict(name, effect):
    ballot = Ballot()
    for index, line in enumerate((STORED / name).read_bytes().splitlines(), 6):
        ballot.add(Vote.decode(PREFIX + line), index)
    assert (ballot.verdict.effect, ballot.verdict.decided_at) == (effect, 7)
