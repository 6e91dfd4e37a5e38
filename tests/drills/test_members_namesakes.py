"""A failed join must not harm the member that later joins under the same name."""

import shutil

import pytest

from consensus import ConfigError
from tests.drills.members import Members, group  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.slow


@pytest.fixture
def other_host(group):
    """Runs members with the same names and addresses, but with other directories."""
    host = Members(group.directory / "other")
    host.at = dict(group.at)
    yield host
    host.stop()


def fail_to_join(host, name):
    """Start a member that reaches the group, and that the group cannot reach."""
    host.join(name, "a", listen=host.at["f"])
    host.problem(name, "not-joined", "cannot connect to this member")


def test_a_member_that_misses_a_reinstallation_accepts_the_new_directory(group):
    group.create("founded", "abcd")  # a group of three adds no member while one is down
    fail_to_join(group, "e")
    group.stop("c")
    group.lose("e")
    group.run("e", listen=None)
    assert group.notes["e"].all() == group.acknowledged
    group.run("c")
    group.assert_whole("abcde")


@pytest.mark.drill("not-joined")
def test_only_one_host_at_a_time_joins_under_a_name(group, other_host):
    group.create("founded", "a")
    fail_to_join(other_host, "b")
    group.at["b"] = group.at["c"]
    group.join("b", "a")
    group.problem("b", "not-joined", "another host is already joining as b")
    other_host.stop("b")
    group.assert_whole("ab")
    other_host.run("b")
    other_host.problem("b", "not-joined", "different data directory")
    group.assert_whole("ab")


@pytest.mark.drill("not-joined")
def test_a_failed_join_does_not_move_the_voter_that_was_copied_from_it(group, other_host):
    group.create("founded", "ab")
    fail_to_join(other_host, "c")
    other_host.stop("c")
    shutil.copytree(other_host.directory / "c", group.directory / "c")
    group.at["c"] = group.at["d"]
    group.join("c", "a")
    group.assert_whole("abc")
    with pytest.raises(ConfigError, match=f"already runs at {group.at['c']}"):
        other_host.run("c")
    group.stop("c")
    other_host.run("c")
    other_host.problem("c", "not-joined", "new name and an empty directory")
    other_host.lose("c")
    group.run("c")
    group.assert_whole("abc")
    assert group["a"].members() == group.listed("abc")
