"""Follows each procedure of the unit twice, while a supervisor restarts members between steps."""

import shutil

import pytest

from consensus import proxy
from statemachines import Map
from tests.deploy.hosts import TIMEOUT_S, Hosts, start_unit

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ALONE = {"MEMBERS": "a=http://host-a:7001"}


@pytest.fixture
def hosts(tmp_path):
    """A group whose only member is a."""
    with Hosts(tmp_path) as hosts:
        start_unit(hosts, "host-a", START="", **ALONE)
        hosts.wait_for("/readyz", "host-a")
        yield hosts


def join(hosts, host, name):
    settings = {"MEMBERS": f"{name}=http://{host}:7001", "FLAGS": "--join http://host-a:7001"}
    return start_unit(hosts, host, NAME=name, **settings)


@pytest.mark.drill("PRODUCTION.md#add-or-replace-a-member")
@pytest.mark.drill("PRODUCTION.md#remove-a-member")
def test_a_member_that_has_joined_is_replaced_and_its_replacement_is_removed(hosts):
    value = hosts.put_on("host-a")
    for name in "bc":
        join(hosts, f"host-{name}", name)
        hosts.wait_for("/health", f"host-{name}")
    with hosts.client("host-a") as client:
        for lost, new in "cd", "de":
            hosts.stop("host-c", lose_disk=True)
            assert join(hosts, "host-c", lost).wait(TIMEOUT_S) != 0
            client.remove_member(lost)
            assert join(hosts, "host-c", lost).wait(TIMEOUT_S) != 0
            join(hosts, "host-c", new)
            hosts.wait_for("/health", "host-c")
            assert hosts.value_on("host-c") == value

        client.remove_member("e")
        assert hosts.processes["host-c"].wait(TIMEOUT_S) != 0
        assert join(hosts, "host-c", "e").wait(TIMEOUT_S) != 0
        assert set(client.members()) == {"a", "b"}
    hosts.wait_for("/health/strict", "host-a", "host-b")
    assert hosts.value_on("host-b") == value


@pytest.mark.drill("PRODUCTION.md#restore-a-backup")
def test_a_restart_during_a_restore_keeps_later_commands(hosts, tmp_path):
    value = hosts.put_on("host-a")
    with hosts.client("host-a") as client:
        client.backup(backup := tmp_path / "shop.backup")
    for _ in range(2):
        hosts.stop("host-a")
        shutil.rmtree(tmp_path / "host-a/shop/data")
        assert start_unit(hosts, "host-a", **ALONE).wait(TIMEOUT_S) != 0
        start_unit(hosts, "host-a", START=f"--restore {backup}", **ALONE)
        hosts.wait_for("/health", "host-a")
        assert hosts.value_on("host-a") == value
        with hosts.client("host-a") as client:
            proxy(client, Map, timeout_s=TIMEOUT_S).put("key", "later")

        hosts.stop("host-a")
        start_unit(hosts, "host-a", START=f"--restore {backup}", **ALONE)
        hosts.wait_for("/health/strict", "host-a")
        assert "later" in str(hosts.value_on("host-a"))


def test_a_recovery_removes_a_learner_that_only_the_snapshot_names(hosts):
    with hosts.client("host-a") as client:
        client.add_member("b", hosts.address("host-b", 7001), learner=True)
        value = hosts.put_on("host-a")
        client.save_snapshot("a")
        hosts.stop("host-a")
        start_unit(hosts, "host-a", START="--no-bootstrap --force-new-cluster", **ALONE)
        hosts.wait_for("/health", "host-a")
        assert set(client.members()) == {"a"}
    assert hosts.value_on("host-a") == value
