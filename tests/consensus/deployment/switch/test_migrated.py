"""A migration that fails only on some hosts: invariants 6 and 7 of the rules."""

import asyncio
import dataclasses

import pytest

from consensus import Halted, Replay, migration
from consensus.deployment.switch import rules
from consensus.deployment.switch.coordinator import Coordinator
from consensus.deployment.switch.handover import Handover
from consensus.deployment.versions.admission import Admission
from consensus.errors import SnapshotFailed
from consensus.testing import check_release
from statemachines import Counter
from tests.consensus.deployment.switch.groups import (
    advice,
    assert_recovered,
    progress_of,
    redeploy,
    shop_of,
)
from tests.consensus.deployment.switch.programs import in_memory, on_disk, with_factor
from tests.logs import capture_logs
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

both_kinds = pytest.mark.parametrize("former", [in_memory, on_disk])
TAKES_STATE = "It has succeeded on a, so this member takes that state. Start or replace"


def begun(replica_group, former, *others, **options):
    """Without trials, so that each member meets the failure after Migrate."""
    group = replica_group(former("v1", 1), *others, trial_timeout_s=0, checking=False, **options)
    shop_of(group).sell()
    group.settle()
    group.replicas["a"].begin_switch("v2")
    return group


def deploy(group, former, factors, *others, label="v2"):
    """Restart members with their hosts' factors. The migration fails where that is None."""
    group.stop(*factors)
    for name, factor in factors.items():
        group.start(name, machines=(with_factor(former, label, factor), *others), wait=False)


def migrate_only_a(group, former, monkeypatch):
    """Return when a has saved the migration, which has failed on b. No state moves. c is down."""

    async def stay(*_):
        pass

    monkeypatch.setattr(Handover, "_take_state", stay)
    group.stop()
    deploy(group, former, {"a": 100, "b": None})
    advice(group, TAKES_STATE, "b")
    advice(group, "commands wait until a majority has the migrations", "a")


def test_a_test_group_starts_only_when_the_migrations_are_saved(replica_group, monkeypatch):
    save_levels = Coordinator._save_levels

    async def save_slowly(coordinator):
        await asyncio.sleep(1)
        await save_levels(coordinator)

    monkeypatch.setattr(Coordinator, "_save_levels", save_slowly)
    group = replica_group(on_disk("v1", 1))
    assert not any(progress_of(group, name).state.is_open for name in "abc")


@both_kinds
@pytest.mark.parametrize("failing", ["a", "b", "ab", "bc"])
def test_each_member_ends_with_the_migrated_state(replica_group, former, failing):
    group = begun(replica_group, former)
    deploy(group, former, {name: None if name in failing else 100 for name in "abc"})
    assert_recovered(group, [100, 2])
    group.restart(crash=True)
    assert_recovered(group, [100, 2, 2])


@pytest.mark.drill("migration-failed")
@both_kinds
def test_a_leader_hands_over_if_the_migration_fails_only_there(replica_group, former, monkeypatch):
    group = begun(replica_group, former)
    with monkeypatch.context() as patch:
        patch.setattr(rules, "further_voters", lambda *_: [])
        patch.setattr(rules, "may_finish", lambda *_: False)
        deploy(group, former, {"a": 100, "b": None, "c": 100})
        advice(group, "Switch to a corrected program", "b")
        group.replicas["a"].transfer_leadership("b")
    assert_recovered(group, [100, 2])


@both_kinds
def test_a_late_member_is_blocked_before_finish(replica_group, former):
    group = begun(replica_group, former, Counter)
    group.stop("c")
    deploy(group, former, {"a": 100, "b": 100}, Counter)
    shop_of(group).sell()
    deploy(group, former, {"c": None}, Counter)
    assert_recovered(group, [100, 2, 2])


@pytest.mark.drill("switch-open")
@both_kinds
def test_a_restart_does_not_end_the_block(replica_group, former, monkeypatch):
    group = begun(replica_group, former)
    group.stop("c")
    deploy(group, former, {"a": 100, "b": 100})
    shop_of(group).sell()
    with monkeypatch.context() as patch:
        patch.setattr(rules, "takes_state", lambda *_: False)
        patch.setattr(rules, "further_voters", lambda *_: [])
        deploy(group, former, {"c": None})
        wait_until_sync(lambda: progress_of(group, "c").has_other_levels, 60)
        group.stop()
        group.start("c", wait=False)
        found = advice(group, "no member that answers has .* Start the members that are down", "c")
        assert "without loss" not in found.string
        assert not group.replicas["c"].health(0.1).ready
    group.start()
    assert_recovered(group, [100, 2, 2])


@both_kinds
def test_no_command_depends_on_the_only_migrated_disk(replica_group, former, monkeypatch):
    group = begun(replica_group, former, ports=True)
    with monkeypatch.context() as patch:
        migrate_only_a(group, former, patch)
        assert group.replicas["a"].report().is_migrating
        group.lose_disk("a")
    deploy(group, former, {"c": None})
    advice(group, "migration.* failed", "c")
    group.remove("a")
    for name in "bc":
        advice(group, "Switch to a corrected program", name)
    group.replicas["b"].begin_switch("v3")
    deploy(group, former, {"b": 100, "c": 100}, label="v3")
    assert_recovered(group, [100, 2])


@both_kinds
def test_a_majority_keeps_the_migration_through_a_power_loss(replica_group, former):
    """The hosts lack the factor afterwards, so no replay of the migration would succeed."""
    group = begun(replica_group, former, power_loss=True)
    deploy(group, former, {"a": 100, "b": 100, "c": None})
    shop_of(group).sell()
    group.lose_power()
    deploy(group, former, dict.fromkeys("abc"))
    assert_recovered(group, [100, 2, 2])


@both_kinds
def test_a_correction_leaves_no_effect_of_the_former_migration(replica_group, former, monkeypatch):
    group = begun(replica_group, former)
    with monkeypatch.context() as patch:
        migrate_only_a(group, former, patch)
        group.stop("a")
    deploy(group, former, {"c": None})
    advice(group, "migration.* failed", "c")
    group.replicas["b"].begin_switch("v3")
    deploy(group, former, {"b": 10, "c": 10}, label="v3")
    shop_of(group).sell()
    deploy(group, former, {"a": 100})  # it reaches Begin with its own migration, and saves that
    wait_until_sync(lambda: progress_of(group, "a").is_saved, 60)
    deploy(group, former, {"a": 10}, label="v3")
    assert_recovered(group, [10, 2, 2])


@both_kinds
def test_a_repeated_migration_leaves_no_effect_of_the_first(replica_group, former, monkeypatch):
    """The other factor stands for the time of the second attempt."""
    group = begun(replica_group, former)
    with monkeypatch.context() as patch:
        migrate_only_a(group, former, patch)
        group.stop("a")
    deploy(group, former, {"c": None})
    advice(group, "migration.* failed", "c")
    deploy(group, former, {"b": 10, "c": 10})
    shop_of(group).sell()
    deploy(group, former, {"a": 100})
    assert_recovered(group, [10, 2, 2])


def test_adopt_waits_for_a_voter_that_has_not_told_its_outcome(replica_group, monkeypatch):
    group = begun(replica_group, in_memory)
    may_adopt = rules.may_adopt
    answers = []

    def record(name, state, index, answering, voters):
        if name != "a":
            answers.append(may_adopt(name, state, index, answering, voters))
        return False

    with monkeypatch.context() as patch:
        patch.setattr(Coordinator, "_save_levels", lambda _: asyncio.sleep(0.05))
        patch.setattr(rules, "may_adopt", record)
        group.stop()
        deploy(group, in_memory, {"a": 100, "b": None})
        advice(group, "migration.* failed", "b")
        deploy(group, in_memory, {"b": None})
        group.replicas["a"].transfer_leadership("b")
        # The leader repeats a migration that has failed in a replay.
        patch.setattr(Admission, "next_migration", lambda _: b"repeated")
        wait_until_sync(lambda: len(answers) > 6, 60)  # also after the transfer
        assert not any(answers)
    assert_recovered(group, [100, 2])


@dataclasses.dataclass
class Host:
    divisor: int = 1
    runs: int = 0


def on_host(host):
    """Return a program whose migration counts its runs in `host`, and fails if `host` says so."""

    class Shop(in_memory("v2", 2), version=2):
        @migration(2)
        def convert_prices(self):
            host.runs += 1
            self.sales = [price * 100 // host.divisor for price in self.sales]

    return Shop


@pytest.mark.parametrize("has_ended", [False, True])
def test_a_member_whose_trial_has_failed_takes_the_migrated_state(replica_group, has_ended):
    group = replica_group(in_memory("v1", 1), checking=False)
    shop_of(group).sell()
    group.replicas["a"].begin_switch("v2")
    group.stop()
    faulty = Host(divisor=0)
    group.start("b", machines=(on_host(faulty),), wait=False)
    advice(group, "the trial has failed", "b")
    if has_ended:
        group.stop("b")
        (group.directory / "b" / "trial.json").write_text("{}")
    faulty.runs = 0
    group.start("a", machines=(on_host(Host()),), wait=False)
    if has_ended:
        group.start("c", machines=(on_host(Host()),))
        group.start("b", wait=False, trial_timeout_s=0)
    assert_recovered(group, [100, 2])
    assert faulty.runs == 0


def test_a_member_without_a_source_migrates_despite_its_trial(replica_group, monkeypatch):
    group = replica_group(in_memory("v1", 1), checking=False)
    shop_of(group).sell()
    group.replicas["a"].begin_switch("v2")
    host = Host(divisor=0)
    with monkeypatch.context() as patch:
        patch.setattr(rules, "takes_state", lambda *_: False)
        patch.setattr("consensus.deployment.switch.coordinator.STALL_S", 0)
        redeploy(group, on_host(host), "b")
        advice(group, "the trial has failed", "b")
        host.divisor = 1
        redeploy(group, on_host(Host()), "a")
        assert shop_of(group, "b").sell() == 2
    redeploy(group, on_host(Host()), "c")
    assert_recovered(group, [100, 2, 2])


@pytest.mark.drill("migration-failed")
def test_a_state_that_was_not_saved_is_migrated_again(replica_group, monkeypatch):
    async def fail(*_):
        raise SnapshotFailed("no snapshot")

    group = begun(replica_group, in_memory, size=1)
    with monkeypatch.context() as patch:
        patch.setattr("consensus.member.attachment.Attachment.save_state", fail)
        deploy(group, in_memory, {"a": 100})
        shop_of(group).sell()
        group.stop(crash=True)
    deploy(group, in_memory, {"a": None})
    advice(group, "Fix the cause on this host, and restart the member")
    deploy(group, in_memory, {"a": 100})
    assert_recovered(group, [100, 2, 2])


def test_a_later_version_under_the_label_passes_an_earlier_finish(replica_group, monkeypatch):
    group = begun(replica_group, in_memory, size=1)

    async def keep_log(*_):
        pass

    with monkeypatch.context() as patch:
        patch.setattr("consensus.member.attachment.Attachment.save_state", keep_log)
        deploy(group, in_memory, {"a": 100})
        shop_of(group).sell()
        group.stop(crash=True)

    class Shop(with_factor(in_memory, "v2", 100), version=3, auto_activate=True):
        @migration(3)
        def double(self):
            self.sales = [2 * price for price in self.sales]

    group.start(machines=(Shop,))
    assert_recovered(group, [200, 4, 2])


@both_kinds
def test_a_replay_runs_no_command_after_a_migration_that_fails_only_there(
    replica_group, former, tmp_path
):
    group = begun(replica_group, former, size=1)
    group.replicas["a"].backup(tmp_path / "backup")
    deploy(group, former, {"a": 100})
    shop_of(group).sell()
    indexes = {entry.command: entry.index for entry in group.replicas["a"].read_log()}
    options = {"backup": tmp_path / "backup", "index": indexes["sell"]}
    directory = group.replicas["a"].directory
    group.stop()
    with Replay(with_factor(former, "v2", 100)(), directory, **options) as replay:
        assert replay.machine.prices() == [100, 2]
    with pytest.raises(Halted, match="failed in this replay, but not in the group"):
        Replay(with_factor(former, "v2", None)(), directory, **options).close()
    skip = [indexes["activate_version_2" if former is in_memory else "migrate_to_2"]]
    with Replay(with_factor(former, "v2", None)(), directory, skip=skip, **options) as replay:
        assert replay.machine.prices() == [1, 2]


def test_a_slow_migration_is_not_logged_as_a_mistake(replica_group, monkeypatch):
    group = begun(replica_group, in_memory, size=1)
    monkeypatch.setattr("consensus.node.applier.SLOW_APPLY_S", -1)
    monkeypatch.setattr("consensus.node.applier.SLOW_APPLY_LOG_INTERVAL_S", 0)
    with capture_logs() as logs:
        deploy(group, in_memory, {"a": 100})
        shop_of(group).sell()
    slow = {line["first_index"] for line in logs if "apply must not block" in line["event"]}
    indexes = {entry.command: entry.index for entry in group.replicas["a"].read_log()}
    assert indexes["activate_version_2"] not in slow
    assert indexes["sell"] in slow


def test_the_check_does_not_call_a_slow_migration_a_mistake(replica_group, monkeypatch, tmp_path):
    group = replica_group(in_memory("v1", 1), size=1)
    shop_of(group).sell()
    group.replicas["a"].backup(tmp_path / "backup")
    group.stop()
    monkeypatch.setattr("consensus.node.applier.SLOW_APPLY_S", -1)
    monkeypatch.setattr("consensus.machines.commands.runner.SLOW_CALL_S", -1)
    with capture_logs() as logs:
        check_release(with_factor(in_memory, "v2", 100)(), tmp_path / "backup")
    assert [line for line in logs if line["log_level"] == "warning"] == []
