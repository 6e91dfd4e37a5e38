"""A member that has not joined before all the members that it knows were removed."""

import pytest

from statemachines import Counter


@pytest.mark.slow
def test_it_joins_after_a_restart_with_the_address_of_a_current_member(replica_group):
    group = replica_group(Counter, size=2, ports=True, timeout_s=60)
    group.proxy(Counter).add(5)
    group.stop("b")
    group.join("late", through="a", wait=False)  # there is no leader that could add it
    group.stop("late")
    names, group.names = group.names, ("a", "b")  # so that the group's majority ignores it
    group.start("b")
    group.join("c")
    group.remove("a")
    group.remove("b")
    group.names = ("c", names[-1])
    group.start("late")
    assert group.proxy(Counter, member="late").read() == 5
    assert all("has not joined" in each for each in group.problems())
