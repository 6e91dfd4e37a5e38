"""A refused start or operation changes nothing, and its advice works."""

import socket

import pytest

from consensus import ConfigError, MemberWasRemoved, Replica, StorageError
from consensus.launcher.ports import free_addresses
from tests.consensus.hosting.hosts import addresses


@pytest.mark.parametrize("serves_clients", [False, True])
def test_a_notebook_cell_can_be_run_again_after_stop_all(hosts, serves_clients):
    members, client_address = addresses("a"), free_addresses(1)[0] if serves_clients else None
    hosts.start("a", members, client_address=client_address).add("first")
    with pytest.raises(StorageError, match=r"Call Replica\.stop_all\(\) first"):
        hosts.start("a", members, client_address=client_address)
    Replica.stop_all()
    assert hosts.start("a", members, client_address=client_address).all() == ["first"]


def test_a_repeated_removal_says_that_it_is_done(hosts):
    hosts.start("a", addresses("a"))
    hosts["a"].add_member("b", addresses("b")["b"], learner=True)
    hosts["a"].remove_member("b")
    with pytest.raises(
        MemberWasRemoved, match=r"removed from this group before; nothing was changed$"
    ):
        hosts["a"].remove_member("b")
    with pytest.raises(MemberWasRemoved, match="name= must not be that of a removed member"):
        hosts["a"].add_member("b", addresses("b")["b"], learner=True)


@pytest.mark.parametrize(
    "reason", ["was removed", "had data", "is of cluster other", "Address already in use"]
)
@pytest.mark.slow_variants
def test_a_refused_start_of_an_added_member_leaves_its_directory_empty(hosts, tmp_path, reason):
    hosts.start("a", addresses("a")).add("first")
    members = hosts["a"].add_member("b", addresses("b")["b"], learner=True)
    if reason == "was removed":
        hosts["a"].remove_member("b")
    if reason == "had data":
        assert hosts.start("b", members, join=True).all() == ["first"]
        hosts.stop("b")
        (tmp_path / "b").rename(tmp_path / "lost")
    (tmp_path / "b").mkdir()
    options = {"cluster": "other"} if "cluster" in reason else {}
    host, port = members["b"].split(":")
    with (
        socket.create_server((host, int(port) if "in use" in reason else 0)),
        pytest.raises(ConfigError, match=reason),
    ):
        hosts.start("b", members, join=True, **options)
    assert not list((tmp_path / "b").iterdir())
