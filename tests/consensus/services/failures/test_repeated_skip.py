"""A repeated skip changes nothing, unless the state that the first skip chose is lost."""

import threading

import pytest

from consensus.engines.native.driver import Driver
from consensus.services.failures import notes
from tests.consensus.services.failures.machines import WEAK, Shelf
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.fixture
def transfers(monkeypatch):
    """No leader answers a request for its state until this event is set."""
    allowed, send = threading.Event(), Driver._send_state
    monkeypatch.setattr(Driver, "_send_state", lambda *given: allowed.is_set() and send(*given))
    return allowed


def skipped_on_a(members, leader="a"):
    """Return a group in which c is down and b waits for the state of a, and the skipped index."""
    group = members(Shelf)
    group["a"].transfer_leadership(leader)
    group.stop("c")
    WEAK.update(a=1, b=2)
    index = group.send("a", "add_many", 3)
    group.wait_paused(index, "did not answer")
    group["a"].skip_entry(index)
    group.wait_paused(index, "needs the state", "b")
    return group, index


def wait_until_withdrawn(replica, index):
    def is_withdrawn():
        return not notes.Notes.read(replica.directory).by_index.get(index, notes.Note()).skips

    wait_until_sync(is_withdrawn, 60)


@pytest.mark.parametrize("leader", "ab")
def test_results_after_the_first_skip_stay_valid(transfers, members, leader):
    group, index = skipped_on_a(members, leader)
    assert group.proxies["a"].add("after") == 2
    group["b"].skip_entry(index)
    wait_until_withdrawn(group["b"], index)
    transfers.set()
    assert group.states() == [[0, "after"]] * 2


def test_a_request_waits_for_the_restart_of_the_member_with_the_state(transfers, members):
    group, index = skipped_on_a(members)
    assert group.proxies["a"].add("after") == 2
    group.stop("a", crash=True)
    group["b"].skip_entry(index)
    group.stop("b", crash=True)
    group.start("b", "a")
    group.wait_paused(index, "needs the state", "b")
    transfers.set()
    assert group.states() == [[0, "after"]] * 2


@pytest.mark.parametrize("names", ["b", "bc"])
def test_the_skip_is_replaced_if_the_member_with_the_state_is_lost(transfers, members, names):
    group, index = skipped_on_a(members)
    group.stop("a", crash=True)
    WEAK["c"] = 2
    group.start("c")
    group.wait_paused(index, "needs the state")
    transfers.set()
    for name in names:
        group[name].skip_entry(index)
    count = group.proxies["b"].add("after")
    assert count == 3 or (count == 1 and "c" in names)  # c may not have run the command
    assert group.states() == [[*range(count - 1), "after"]] * 2


def test_a_member_that_has_applied_the_command_does_not_bring_it_back(transfers, members):
    group = members(Shelf)
    group.restart("a", pause_at=1)
    group.proxies["b"].add("skipped")
    group.wait_paused(1, "on request", "a")
    group["a"].skip_entry(1)
    group.wait_paused(2, "raftyard skip 2", "b")
    group["b"].skip_entry(2)
    wait_until_withdrawn(group["b"], 2)
    transfers.set()
    assert group.states() == [[]] * 3


@pytest.mark.parametrize("force", [False, True])
def test_a_repeated_skip_in_the_directories_changes_nothing(transfers, members, force):
    group, index = skipped_on_a(members)
    assert group.proxies["a"].add("after") == 2
    group.stop(crash=True)
    for name in "ab":
        notes.skip_entry(group.directory / name, index, force=force)
    transfers.set()
    group.start("a", "b")
    assert group.states() == [[0, "after"]] * 2
