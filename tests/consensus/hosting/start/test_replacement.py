"""A new member can take the place of a lost one."""

from functools import partial

import pytest

from consensus import ConfigError, Replica, StorageError
from statemachines import Counter
from tests.consensus.hosting.hosts import TIMING, addresses


def member(name, members, directory, **options):
    replica = Replica(name, members, directory, **TIMING | options)
    replica.replicate(Counter())
    return replica


@pytest.mark.parametrize("force", [False, True])
def test_a_refused_start_leaves_an_empty_directory_empty(tmp_path, force):
    replica = member("c", addresses("abc"), tmp_path, bootstrap=False, force_new_cluster=force)
    with pytest.raises(StorageError, match="forbids this member to bootstrap"), replica:
        pass
    assert not [*tmp_path.iterdir()]


def test_a_member_joins_beside_a_permanent_learner(tmp_path):
    at = addresses("abc")
    with member("a", {"a": at["a"]}, tmp_path / "a") as first:
        added = first.add_member("b", at["b"], learner=True)
        with member("b", added, tmp_path / "b", join=True) as learner:
            learner.wait_ready()
            with member("c", {"c": at["c"]}, tmp_path / "c", join=at["a"]) as joined:
                joined.wait_ready()
                assert {each.id for each in first.status().engine.members} == {"a", "b", "c"}


def test_a_join_under_a_used_name_leaves_an_empty_directory_empty(tmp_path):
    at, empty = addresses("ab"), tmp_path / "empty"
    empty.mkdir()
    with member("a", {"a": at["a"]}, tmp_path / "a") as first:
        added = first.add_member("b", at["b"], learner=True)
        with member("b", added, tmp_path / "b", join=True) as learner:
            learner.wait_ready()
        again = partial(member, "b", {"b": at["b"]}, empty, join=at["a"])
        with pytest.raises(ConfigError, match="'b' had data"), again():
            pass
        first.remove_member("b")
        with pytest.raises(ConfigError, match="b was removed"), again():
            pass
    assert not [*empty.iterdir()]
