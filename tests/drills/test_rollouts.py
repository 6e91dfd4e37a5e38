"""Drills for a rolling restart with ``auto_switch`` that pauses or fails."""

import threading

import pytest

from consensus import command, migration, report
from consensus.member.attachment import Attachment
from consensus.problems import Code
from tests.consensus.deployment.rollout.groups import (
    release,
    roll,
    started,
    switch_index,
    wait_for_preparation,
)
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
    assert_recovered,
    redeploy,
    shop_of,
)
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


@pytest.mark.drill("rollout-open", "rollout-paused")
@pytest.mark.parametrize("is_continued", [True, False])
def test_a_paused_rollout_is_continued_or_undone(replica_group, monkeypatch, is_continued):
    group = started(replica_group)
    roll(group, release(2), "a")
    advice(group, "Restart b with that program, or this member with the program 'v1'$", "a")
    replica = group.replicas["b"]
    wait_until_sync(lambda: replica.report().applying_voters == 2, WAIT_S)
    wait_until_sync(lambda: not replica.health().problems, WAIT_S)
    monkeypatch.setattr(report, "ROLLOUT_PAUSED_S", 0)
    (warning,) = replica.health().problems
    assert warning.code is Code.ROLLOUT_PAUSED
    assert "at a, so 2 of 3 voters can apply commands" in warning
    metrics = replica.metrics()
    assert "raftyard_voters_applying 2.0" in metrics
    assert 'raftyard_problem{code="rollout-paused",severity="warning"} 1.0' in metrics
    shop_of(group, "b").sell()
    if is_continued:
        roll(group, release(2), "b", "c")
    else:
        roll(group, release(1), "a")
    assert_recovered(group, [1, 1, 2 if is_continued else 1])


@pytest.mark.drill("rollout-failed")
def test_a_row_fails_after_the_early_trial_and_a_corrected_release_follows(replica_group):
    class Shop(release(2), version=2):
        @migration(2)
        def convert(self):
            (_,) = self.sales

    group = started(replica_group)
    roll(group, Shop, "a")
    group.stop("b")
    shop_of(group, "c").sell()
    group.start("b", machines=[Shop], wait=False)
    for name in "ab":
        advice(group, "trial has failed.*with a corrected program, or with the program 'v1'$", name)
    assert shop_of(group, "c").sell() == 1
    redeploy(group, release(3, "100"), "a")
    advice(group, "only c can apply commands. Restart b next, with the program 'v3'$", "a")
    roll(group, release(3, "100"), "b", "c")
    assert_recovered(group, [100, 100, 100, 3])


@pytest.mark.drill("rollout-failed")
def test_only_a_clean_restart_repeats_an_aborted_switch(replica_group, monkeypatch):
    async def fail_to_save(self, index):
        raise OSError("the disk is full")

    group = started(replica_group)
    with monkeypatch.context() as patch:
        patch.setattr(Attachment, "save_up_to", fail_to_save)
        roll(group, release(2), "a")
        shop_of(group, "c").sell()
        group.stop("b", crash=True)
        shop_of(group, "c").sell()
        group.start("b", machines=[release(2)], wait=False)
        advice(group, "could not save its state. To try again, restart this member", "b")
    aborted = switch_index(group, "c")
    redeploy(group, release(2), "b", crash=True)
    wait_for_preparation(group, "b", "aborted")
    assert not any(group.replicas[name].health().ready for name in "ab")
    assert shop_of(group, "c").sell() == 1
    assert switch_index(group, "c") == aborted
    roll(group, release(2), "b", "c")
    assert_recovered(group, [1, 1, 1, 1, 2])


@pytest.mark.drill("rollout-failed")
def test_a_state_that_cannot_be_saved_is_repaired_first(replica_group):
    class Shop(release(1)):
        @command(atomic=False)
        def hold(self, has_lock: bool):
            self.lock = threading.Lock() if has_lock else None

    group = started(replica_group, Shop)
    group.proxy(Shop).hold(True)
    group.settle()
    redeploy(group, release(2), "a")
    advice(group, "b cannot save its state. First start this member with the program 'v1'", "a")
    assert not group.replicas["a"].health().ready
    group.restart("a", machines=[Shop])
    group.proxy(Shop).hold(False)

    def is_repaired():
        group.clock.advance(2)  # the next hash of the state ends the problem
        return not any(replica.status().problems for replica in group.replicas.values())

    wait_until_sync(is_repaired, WAIT_S)
    roll(group, release(2))
    assert_recovered(group, [1, 2])
