"""A member that waits for a state still knows after a restart which commands it has not applied."""

from unittest.mock import patch

import pytest

from consensus.engines.native.driver import Driver
from consensus.services.failures.notes import Notes
from consensus.services.failures.voter import Voter
from tests.consensus.services.failures.machines import Shelf
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.fixture
def group(members):
    group = members(Shelf)
    group.activate()
    group["a"].transfer_leadership("a")
    return group


def pause_after_the_verdict(group):
    """Let c fail at a command that the others have applied, and again after a restart."""
    index = group.send("a", "add_except_on", "first", "c")
    group.wait_paused(index, "needs the state", "c")
    group.restart("c")
    group.wait_paused(index, "needs the state", "c")
    return index


def pause_at_a_skip(group):
    """Let an operator skip a command that only c has applied."""
    group.proxies["a"].add("first")
    index = group["a"].status().applied_index + 1
    for name in "ab":
        group.restart(name, pause_at=index)
    group.proxies["c"].add("skipped")
    group.wait_paused(index, "on request", "ab")
    for name in "ab":
        group[name].skip_entry(index)
    wait_until_sync(lambda: group["c"].status().paused_index > index, 60, "the pause at the skip")


@pytest.mark.parametrize("pause", [pause_after_the_verdict, pause_at_a_skip])
@pytest.mark.parametrize("crashes", [False, True])
def test_it_abstains_from_a_vote_that_began_before_the_restart(group, pause, crashes):
    with patch.object(Driver, "_send_state"), patch.object(Voter, "_abstain"):
        pause(group)
        group.send("a", "add_except_on", "second", "abc")
        wait_until_sync(lambda: group["a"].status().paused_index, 60, "the second vote")
        later = group["a"].status().paused_index
        group.wait_paused(later, "c may have applied it", "ab")
        wait_until_sync(lambda: group["c"].status().engine.commit_index > later, 60, "the votes")
        group.stop("c", crash=crashes)
    group.start("c")
    assert group.states() == [["first"]] * 3


@pytest.mark.parametrize("skips", [False, True])
def test_the_limit_is_removed_when_the_member_continues(group, skips):
    with patch.object(Driver, "_send_state"):
        index = pause_after_the_verdict(group)
        assert Notes.read(group["c"].directory).applied_max is not None
        if skips:
            group["c"].skip_entry(index)
    wait_until_sync(lambda: not group["c"].status().paused_index, 60, "the end of the pause")
    assert Notes.read(group["c"].directory).applied_max is None
