"""A new group activates its release as soon as a majority of its founders runs.

A majority founds a group in kvstore, and did so in 0.12.
"""

import pytest

from consensus import MethodMachine, command, context
from consensus.engines.native.policy import MemberPolicy
from consensus.runtime.releases import NEWEST_RELEASE, RELEASE_0_12
from tests.consensus.hosting.conftest import hosts  # noqa: F401
from tests.consensus.hosting.hosts import addresses

# ruff: noqa: F811

pytestmark = pytest.mark.slow

ANNOUNCED = "consensus.transport.peer.__version__"


@pytest.fixture(autouse=True)
def majority_founds(monkeypatch):
    monkeypatch.setattr(MemberPolicy, "awaits_all_founders", False)


class Probe(MethodMachine):
    @command
    def release(self):
        return context.release()


class Labelled(Probe, label="v1"):
    pass


@pytest.mark.parametrize("caller", "ab")
@pytest.mark.parametrize("machine", [Probe, Labelled])
def test_the_first_command_needs_no_late_founder(hosts, machine, caller):
    members = addresses("abc")
    for name in "ab":
        hosts.start(name, members, machine)
    assert hosts.notes[caller].release() == NEWEST_RELEASE
    assert hosts.start("c", members, machine).release() == NEWEST_RELEASE


def test_a_restored_group_needs_no_late_founder(hosts, monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.setattr(ANNOUNCED, "0.12.0")
        assert hosts.start_all(addresses("ab"), machine=Probe).release() == RELEASE_0_12
        hosts["a"].backup(tmp_path / "backup")
        hosts.stop()
    members = addresses("xyz")
    for name in "xy":
        hosts.start(name, members, Probe, restore=tmp_path / "backup")
    assert hosts.notes["y"].release() == NEWEST_RELEASE


def test_a_late_founder_does_not_take_a_used_group_for_a_new_one(hosts, monkeypatch):
    members = addresses("abc")
    with monkeypatch.context() as patch:
        patch.setattr(ANNOUNCED, "0.12.0")
        for name in "ab":
            hosts.start(name, members, Probe)
        assert hosts.notes["a"].release() == RELEASE_0_12
        hosts.stop()
    hosts.start("a", members, Probe)
    assert hosts.start("c", members, Probe).release() == RELEASE_0_12
