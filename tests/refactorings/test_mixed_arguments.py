"""A class that occurs only in arguments passes the check at the start, whatever has changed."""

import pytest

from consensus import InvalidCommand
from consensus.testing import ReplicaGroup
from tests.refactorings.matrix import TIMEOUT_S, Trial
from tests.refactorings.programs import REFACTORINGS, load, source_of


@pytest.mark.slow
@pytest.mark.parametrize("change", ["reorder members", "rename a field"])
def test_a_call_that_the_releases_read_differently_waits_for_the_upgrade(change):
    (refactoring,) = (each for each in REFACTORINGS if each.name == change)
    former, later = load(source_of("log")), load(source_of("log", refactoring))
    with ReplicaGroup(*former.MACHINES, checking=False, timeout_s=TIMEOUT_S) as group:
        trial = Trial(group, "log", former)
        assert trial.switch("a", later)
        trial.exchange_programs()
        for member in "ac":
            with pytest.raises(InvalidCommand, match="another meaning"):
                trial.releases[member].send(trial.shop(member), 1)
        assert trial.switch("b", later) and trial.switch("c", later)
        trial.store("c")
        assert trial.numbers == [1]
        trial.verify()
        group.stop()
        group.problems()  # the members have warned about the changed class
