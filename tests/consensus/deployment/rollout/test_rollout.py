"""A rolling restart deploys a program with ``auto_switch``."""

import itertools
import threading

import pytest

from consensus import ConfigError, MethodMachine, ReadFailed, check_release, migration
from consensus.backup.stored_state import earlier_source
from consensus.deployment.switch import handover
from consensus.deployment.switch.levels import MachineLevels
from consensus.deployment.versions.activation import Activation
from consensus.hosting.deployment import trial
from consensus.hosting.start import joining
from consensus.problems import Code
from consensus.runtime.concurrency.starvation import own_jobs
from consensus.runtime.releases import RELEASE_0_7
from tests.consensus.deployment.rollout.groups import (
    automatic,
    converting,
    release,
    roll,
    started,
    switch_index,
    trial_of,
    wait_for_label,
    wait_for_preparation,
    wait_until_ready,
)
from tests.consensus.deployment.switch.groups import (
    WAIT_S,
    advice,
    assert_recovered,
    in_node,
    redeploy,
    shop_of,
    wait_blocked,
)
from tests.consensus.deployment.switch.programs import in_memory, on_disk
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

both_kinds = pytest.mark.parametrize("kind", [in_memory, on_disk])


def codes(group):
    return {problem.code for problem in group.problems()}


def knows_group(group, name):
    return in_node(group, name, lambda node: node.group.rollout.knows_group)


@both_kinds
def test_a_group_of_one_switches_at_its_restart(replica_group, kind):
    group = started(replica_group, kind("v1", 1), size=1)
    group.restart(machines=[release(2, "100", kind)])
    assert_recovered(group, [100, 2])


@both_kinds
def test_a_failed_early_trial_stops_at_the_first_member(replica_group, kind):
    group = started(replica_group, release(1, kind=kind))
    before = switch_index(group, "b")
    redeploy(group, release(2, "mistake", kind), "a")
    with pytest.raises(ReadFailed, match="'v2' was not deployed: its trial has failed"):
        group.replicas["a"].wait_ready()
    assert not group.replicas["a"].health().ready
    assert shop_of(group, "b").sell() == 1
    assert switch_index(group, "b") == before
    roll(group, release(1, kind=kind), "a")
    assert_recovered(group, [1, 1, 1])


@both_kinds
def test_a_restart_of_all_members_at_once_switches(replica_group, kind):
    group = started(replica_group, release(1, kind=kind))
    group.restart(machines=[release(2, "100", kind)])
    assert_recovered(group, [100, 2])


@both_kinds
def test_the_former_program_serves_until_a_majority_is_prepared(replica_group, kind):
    group = started(replica_group, kind("v1", 1))
    roll(group, release(2, "100", kind), "a")
    health = group.replicas["a"].health()
    assert health.healthy and not health.serving
    assert group.replicas["b"].health().serving
    assert not [*group.replicas["a"].directory.glob("before-switch*")]
    assert shop_of(group, "b").sell() == 1
    roll(group, release(2, "100", kind), "b")
    assert shop_of(group, "b").sell() == 2
    roll(group, release(2, "100", kind), "c")
    assert_recovered(group, [100, 100, 2, 2])


@pytest.mark.parametrize(
    ("kind", "cause"), [(in_memory, "activated version 2"), (on_disk, "missing SQL script 2")]
)
def test_a_stale_member_rejects_a_release_without_the_groups_migration(replica_group, kind, cause):
    group = started(replica_group, release(1, kind=kind))
    roll(group, release(2, "100", kind), "a", "b")
    assert shop_of(group, "b").sell() == 2
    redeploy(group, release(3, kind=kind), "c")
    wait_for_preparation(group, "c", "failed")
    advice(group, cause, "c")
    assert not group.replicas["c"].health().ready
    roll(group, release(3, "100", kind), "c", "a", "b")
    assert_recovered(group, [100, 2, 3])


def test_a_stale_member_prepares_a_release_without_a_script_that_only_adds(replica_group):
    class Shop(base := release(2, kind=on_disk)):
        migrations = (*base.migrations, "CREATE TABLE notes (text)")

    group = started(replica_group, release(1, kind=on_disk))
    roll(group, Shop, "a", "b")
    assert shop_of(group, "b").sell() == 2
    roll(group, release(3, kind=on_disk), "c", "a", "b")
    assert shop_of(group, "b").sell() == 3
    group.problems()


def test_a_running_migration_is_not_reported_as_needed(replica_group):
    has_begun, may_end = threading.Event(), threading.Event()

    class Shop(release(1, kind=on_disk), version=2):
        @migration(2)
        def convert(self):
            has_begun.set()
            may_end.wait(WAIT_S)

    def needed():
        return in_node(group, "a", lambda node: node.group.gate.levels.needed())

    group = started(replica_group, release(1, kind=on_disk), size=1, checking=False)
    redeploy(group, Shop, "a")
    assert has_begun.wait(WAIT_S)
    assert needed() == ()
    may_end.set()
    wait_until_sync(lambda: needed() == (("Shop", 2, 0),), WAIT_S)


def test_a_late_report_of_a_migration_fails_a_preparation(replica_group, monkeypatch):
    group = started(replica_group)
    with monkeypatch.context() as before_finish:
        before_finish.setattr(MachineLevels, "needed", lambda _: ())
        roll(group, release(2, "100"), "a", "b")
        assert shop_of(group, "b").sell() == 2
        roll(group, release(3), "c")
    wait_for_preparation(group, "c", "failed")
    advice(group, "the group has activated version 2 of Shop", "c")
    group.stop()
    group.problems()


def test_a_rolling_restart_is_a_rollback_but_a_stale_member_does_not_count(replica_group):
    group = started(replica_group)
    roll(group, release(2), "a", "b")
    wait_for_label(group, "a", "v2")
    redeploy(group, release(1), "c")
    advice(group, "Start it with the program 'v2', which the group runs", "c")
    redeploy(group, release(1), "a")
    advice(group, "That is a rollback. Restart b with that program", "a")
    advice(group, "has kept the program 'v1'.*Follow the advice in the status of a$", "c")
    wait_until_ready(group, "a")
    assert shop_of(group, "b").sell() == 2
    roll(group, release(1), "b")
    assert_recovered(group, [1, 2, 1])


def test_a_prepared_member_is_not_ready_while_a_voter_is_down(replica_group):
    group = started(replica_group)
    roll(group, release(2), "a")
    group.stop("c")
    advice(group, "waits for an answer from c", "a")
    group.replicas["a"].wait_ready()
    assert not group.replicas["a"].health().ready
    group.start("c")
    wait_until_ready(group, "a")


def test_a_check_that_has_begun_before_the_preparation_waits_for_migrate(replica_group):
    may_end = threading.Event()
    runs = []

    def convert():
        runs.append(threading.current_thread().name)
        if len(runs) > 4:  # each member has run its early trial twice
            assert may_end.wait(WAIT_S)

    program = converting(2, convert)
    group = started(replica_group)
    roll(group, program, "a")
    redeploy(group, program, "b")
    try:
        while len(runs) <= 4:
            assert not group.replicas["b"].health(WAIT_S).ready
        assert not any(group.replicas[name].health().ready for name in "ab")
    finally:
        may_end.set()
    wait_until_ready(group, "b")
    roll(group, program, "c")
    assert_recovered(group, [1, 2])


def test_an_early_trial_has_the_database_of_a_crashed_member(replica_group):
    group = started(replica_group, release(1, kind=on_disk))
    group.restart("a")  # writes a checkpoint, behind which the next sale is stored
    shop_of(group, "a").sell()
    overflow = "abs(-9223372036854775806 - id)"  # fails for the second row
    redeploy(group, release(2, overflow, on_disk), "a", crash=True)
    advice(group, "its trial has failed.*overflow", "a")
    assert codes(group) == {Code.ROLLOUT_FAILED}


def test_an_early_trial_waits_for_a_snapshot_that_is_being_restored(replica_group, monkeypatch):
    async def during_a_restore(node):
        attempts.append(node)
        node.group.parts.applier.is_restoring = len(attempts) == 1
        return await earlier_source(node)

    attempts = []
    group = started(replica_group, release(1, kind=on_disk))
    monkeypatch.setattr("consensus.hosting.deployment.trial.earlier_source", during_a_restore)
    roll(group, release(2, "100", on_disk), "a")
    assert len(attempts) == 2
    roll(group, release(2, "100", on_disk), "b", "c")
    assert_recovered(group, [100, 2])


def test_a_migration_that_differs_in_a_second_run_is_not_deployed(replica_group):
    class Shop(release(2), version=2):
        @migration(2)
        def convert(self):
            self.sales.append(next(numbers))

    numbers = itertools.count()
    group = started(replica_group, size=1)
    redeploy(group, Shop)
    advice(group, "a second run of the migrations on the same data gives another value")
    assert codes(group) == {Code.ROLLOUT_FAILED}


def test_a_doubt_of_the_check_needs_an_operator(replica_group):
    class Shop(release(2)):
        def __init__(self):
            self.sales = {}

    group = started(replica_group, size=1)
    redeploy(group, Shop)
    advice(group, "'v2' was not deployed: Shop.sales begins as a dict now.*--force")
    assert group.replicas["a"].report().details["a"].preparation == "failed"
    assert codes(group) == {Code.ROLLOUT_FAILED, Code.PROGRAM_CHANGED}


def test_an_early_trial_that_has_ended_the_process_is_repeated_later(replica_group, monkeypatch):
    has_begun, may_end = threading.Event(), threading.Event()

    def convert():
        has_begun.set()
        assert may_end.wait(WAIT_S)

    program = converting(2, convert)
    group = started(replica_group, size=1)
    redeploy(group, program)
    assert has_begun.wait(WAIT_S)
    wait_until_sync(lambda: own_jobs, WAIT_S)  # no warning blames the program for that thread
    redeploy(group, program, crash=True)
    may_end.set()
    advice(group, "the process has ended during it")
    monkeypatch.setattr(trial, "RETRY_S", 0)
    redeploy(group, program, crash=True)
    wait_until_ready(group, "a")
    assert_recovered(group, [1, 2])


def test_the_abort_of_an_operator_is_not_undone(replica_group):
    may_end = threading.Event()
    program = converting(2, lambda: may_end.wait(WAIT_S))
    group = started(replica_group)
    group.replicas["a"].begin_switch("v2")
    redeploy(group, program, "a", "b")
    for name in "ab":
        wait_until_sync(lambda it=name: trial_of(group, it) == "running", WAIT_S)
        # A member that first reaches a leader after the abort counts as restarted after it.
        wait_until_sync(lambda it=name: knows_group(group, it), WAIT_S)
    group.replicas["c"].abort_switch()
    may_end.set()
    for name in "ab":
        wait_for_preparation(group, name, "aborted")
    shop_of(group, "c").sell()
    assert group.replicas["c"].report().label == "v1"
    assert codes(group) == {Code.ROLLOUT_FAILED}


def test_a_new_member_is_ready_with_a_label_that_a_voter_has_prepared(replica_group, monkeypatch):
    monkeypatch.setattr(joining, "READ_TIMEOUT_S", 1)
    group = started(replica_group, ports=True)
    group.join("d", machines=[release(2)], wait=False)
    advice(group, "no voter has checked the program 'v2'", "d")
    assert not group.replicas["d"].health().ready
    roll(group, release(2), "a")
    wait_until_ready(group, "d")
    assert not group.replicas["d"].health().serving
    advice(group, "not joined the group yet: .*switches to its program. Continue the rollout", "d")
    roll(group, release(2), "b", "c")
    assert_recovered(group, [1, 2])


def test_a_replacement_with_an_old_image_is_told_to_upgrade(replica_group, monkeypatch):
    monkeypatch.setattr(joining, "READ_TIMEOUT_S", 1)
    group = started(replica_group, ports=True)
    roll(group, release(2))
    group.join("d", machines=[release(1)], wait=False)
    advice(group, "no longer runs. Start this member with the program 'v2'", "d")
    roll(group, release(2), "d")
    assert_recovered(group, [1, 2])


def test_one_machine_declares_it_for_a_set(replica_group):
    class Plain(MethodMachine):
        pass

    group = replica_group(release(1), Plain, size=1)
    shop_of(group).sell()
    group.restart(machines=[release(2), Plain])
    assert_recovered(group, [1, 2])


def test_a_program_without_it_waits_for_an_operator(replica_group):
    group = started(replica_group, size=1)
    redeploy(group, in_memory("v2", 2))
    advice(group, "deploy it with `raftyard switch --machine`")
    assert not group.replicas["a"].report().details["a"].preparation
    assert codes(group) == {Code.LABEL_DIFFERS}


def test_the_argument_is_true_or_false():
    with pytest.raises(TypeError, match="auto_switch must be True or False, not 'no'"):

        class Shop(MethodMachine, auto_switch="no"):
            pass


def test_a_release_without_a_label_does_not_start_and_fails_the_check(replica_group, tmp_path):
    group = started(replica_group)
    group.replicas["a"].backup(tmp_path / "backup")
    unlabelled = automatic(in_memory("", 2))
    with pytest.raises(ConfigError, match="auto_switch=True needs a label"):
        check_release(unlabelled(), tmp_path / "backup")
    with pytest.raises(ConfigError, match="auto_switch=True needs a label"):
        redeploy(group, unlabelled, "c")
    redeploy(group, release(1), "c")
    assert_recovered(group, [1, 1])


def test_a_test_of_a_rolling_restart_sees_no_problem(replica_group):
    group = started(replica_group)
    for name, price in zip("abc", [1, 2, 2], strict=True):
        group.restart(name, machines=[release(2)])
        assert shop_of(group).sell() == price
    assert group.problems() == []


@pytest.mark.parametrize("size", [1, 3])
def test_after_a_crash_without_a_snapshot_the_status_names_the_former_program(replica_group, size):
    group = started(replica_group, size=size)
    redeploy(group, release(2), crash=True)
    advice(group, "Start a with the program 'v1'", "a")
    with pytest.raises(ReadFailed, match="Start a with the program 'v1'"):
        group.replicas["a"].wait_ready(0.2)
    group.restart("a", machines=[release(1)])
    if size == 1:
        group.restart(machines=[release(2)])
    else:
        wait_for_label(group, "b", "v2")
        roll(group, release(2), "a")
    assert_recovered(group, [1, 2])


def test_a_rollout_begins_in_an_idle_group_whose_data_has_no_rollouts(replica_group, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Activation, "next_release", lambda _: RELEASE_0_7)
        group = started(replica_group)
    roll(group, release(2), "a", "b", "c")  # no command has activated the release
    assert_recovered(group, [1, 2])


def test_a_handover_without_progress_is_aborted(replica_group, monkeypatch):
    may_load = threading.Event()

    class Shop(release(2)):
        def load_state(self, state):
            assert len(state["sales"]) == 1 or may_load.wait(WAIT_S)
            super().load_state(state)

    monkeypatch.setattr(handover, "STALL_S", 0.2)
    group = started(replica_group)
    roll(group, Shop, "a")
    group.stop("b")
    shop_of(group, "c").sell()
    group.start("b", machines=[Shop], wait=False)
    try:
        advice(group, "aborted, because the handover has made no progress for 0.2 s", "a")
        assert shop_of(group, "c").sell() == 1
    finally:
        may_load.set()
    assert codes(group) == {Code.ROLLOUT_FAILED}


@both_kinds
def test_a_rollout_continues_after_the_prepared_member_has_compacted(replica_group, kind):
    group = started(replica_group, release(1, kind=kind), snapshot_entries=5)
    program = release(2, "100", kind)
    roll(group, program, "a")
    sales = 1 + shop_of(group, "b").sell()
    wait_blocked(group, "a")

    def has_compacted():
        nonlocal sales
        sales += shop_of(group, "b").sell()
        return in_node(group, "a", lambda node: not node.group.switch_reports.own.state_index)

    wait_until_sync(has_compacted, WAIT_S)
    wait_until_ready(group, "a")
    if kind is on_disk:  # its snapshot is ahead of its database
        redeploy(group, program, "a", crash=True)
        wait_until_ready(group, "a")
    roll(group, program, "b", "c")
    assert_recovered(group, [100] * sales + [2])


@pytest.mark.parametrize("is_automatic", [True, False])
def test_a_remedy_names_the_switch_command_only_if_it_is_needed(replica_group, is_automatic):
    class Shop(in_memory("v1", 1, "mistake"), auto_switch=is_automatic, auto_activate=True):
        pass

    group = started(replica_group, size=1)
    redeploy(group, Shop)
    text = advice(group, "Correct the migration and deploy it").string
    assert ("raftyard switch" in text) is not is_automatic
    assert codes(group) == {Code.MIGRATION_FAILED}


def test_an_edited_comment_does_not_hold_back_a_migration(replica_group):
    program = release(2, kind=on_disk)

    class Shop(program, version=2):
        migrations = tuple(f"/* edited */ {script}" for script in program.migrations)

        @migration(2)
        def convert(self):
            pass

    group = started(replica_group, release(1, kind=on_disk), size=1)
    roll(group, Shop)
    assert shop_of(group).sell() == 2
    advice(group, "was edited")
    assert group.replicas["a"].health().healthy
    assert codes(group) == {Code.MIGRATION_EDITED}
