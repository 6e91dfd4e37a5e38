"""Groups that have elected a leader."""

from __future__ import annotations

from tests.consensus.raft.group import Group, group_with_leader


def elected(
    voters: str = "abc", learners: str = "", *, strict: bool = False, outsiders: str = ""
) -> Group:
    settings = {"strict_reconfig_check": strict, "learners_max": 2}
    group = group_with_leader(voters, learners, outsiders=outsiders, settings=settings)
    group.beat("a")
    return group
