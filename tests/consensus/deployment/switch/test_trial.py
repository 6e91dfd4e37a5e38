"""The trial before Migrate, and the drills of a switch's remedies."""

import dataclasses
import shutil
import threading
import uuid
from pathlib import Path

import pydantic
import pytest

from consensus import (
    ConfigError,
    MethodMachine,
    SwitchRefused,
    Table,
    command,
    migration,
    query,
)
from consensus.backup.migrations import THREAD_NAME
from consensus.problems import Code
from consensus.testing import check_release
from statemachines import Database
from tests.consensus.deployment.switch.groups import advice, assert_recovered, redeploy, shop_of
from tests.consensus.deployment.switch.programs import fail_after_trial, in_memory, on_disk
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

WAIT_S = 60
ABORT = "run `raftyard switch --abort` and start them with the program 'v1'"
ENDLESS = "(WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n)"
both_kinds = pytest.mark.parametrize("program", [in_memory, on_disk])


def trial_of(group, name):
    return group.replicas[name].report().details[name].trial


def begun(replica_group, *machines, **options):
    group = replica_group(*machines, **options)
    shop_of(group).sell()
    group.settle()
    group.replicas["a"].begin_switch("v2")
    return group


def with_sales(label, fields=("price",), convert=None):
    """A program that loses the fields which it does not know. `convert` is its migration."""
    Sale = dataclasses.make_dataclass("Sale", [(name, int, 0) for name in fields], slots=True)

    class Shop(MethodMachine, label=label, version=2 if convert else 1):
        sales: list[Sale]

        def __init__(self):
            self.sales = []

        @command
        def sell(self):
            self.sales.append(Sale(1))

        @query
        def prices(self):
            return [sale.price for sale in self.sales]

        if convert:

            @migration(2)
            def convert_sales(self):
                convert()

    return Shop


@pytest.mark.drill("migration-failed")
@both_kinds
@pytest.mark.parametrize("remedy", ["abort", "same label", "another label"])
def test_the_remedies_of_a_failed_trial(replica_group, program, remedy):
    group = begun(replica_group, program("v1", 1))
    redeploy(group, program("v2", 2, convert="mistake"))
    advice(group, f"Start the members with a corrected program, or {ABORT}$", "a")
    replica = group.replicas["a"]
    replica.wait_ready()
    assert not replica.health().ready
    assert not replica.report().is_migrating
    if remedy == "abort":
        replica.abort_switch()
        advice(group, "Start it with the program 'v1', which the group runs$", "a")
        redeploy(group, program("v1", 1))
        assert_recovered(group, [1, 1])
        return
    redeploy(group, program("v2" if remedy == "same label" else "v3", 2, convert="100"))
    if remedy == "another label":
        advice(group, "has the program 'v3'.*deploy it with `raftyard switch --machine`")
        group.replicas["a"].begin_switch("v3")
    assert_recovered(group, [100, 2])


@pytest.mark.parametrize("error", [ValueError, MemoryError, SystemExit, KeyboardInterrupt])
def test_a_switch_back_after_a_failed_trial_finds_a_removed_field(replica_group, error):
    def fail():
        raise error

    group = begun(replica_group, with_sales("v1"), size=1)
    redeploy(group, with_sales("v2", (), fail))
    advice(group, f"the trial has failed.*{error.__name__}")
    group.switch(with_sales("v1"))
    assert_recovered(group, [1, 1])


@pytest.mark.drill("migration-failed")
def test_a_trial_that_takes_too_long_can_be_omitted(replica_group):
    ended = threading.Event()

    def hang_in_trial():
        if threading.current_thread().name == THREAD_NAME:
            ended.wait(WAIT_S)

    group = begun(replica_group, with_sales("v1"), size=1, trial_timeout_s=0.2)
    redeploy(group, with_sales("v2", convert=hang_in_trial))
    advice(group, r"not ended within 0.2 s.*\(trial_timeout_s=0\) omits the trial")
    group.restart(trial_timeout_s=0)
    assert_recovered(group, [1, 1])
    ended.set()


def test_an_abort_interrupts_a_script_and_a_backup_does_not_wait(replica_group, tmp_path):
    group = begun(replica_group, on_disk("v1", 1), size=1, ports=True)
    redeploy(group, on_disk("v2", 2, convert=ENDLESS))
    replica = group.replicas["a"]
    advice(group, "commands wait for the trial of the program 'v2'$")
    wait_until_sync((replica.directory / "trial.json").exists, WAIT_S)
    assert not replica.health().ready
    group.client().backup(tmp_path / "backup")
    assert check_release(on_disk("v2", 2, convert="100")(), tmp_path / "backup") == []
    replica.abort_switch()
    wait_until_sync(lambda: THREAD_NAME not in {it.name for it in threading.enumerate()}, WAIT_S)
    group.restore(tmp_path / "backup", size=1, machines=(on_disk("v1", 1),))
    assert_recovered(group, [1, 1])


@pytest.mark.parametrize("remedy", ["wait", "clean stop", "other code"])
def test_a_trial_that_has_ended_the_process_is_repeated_later(replica_group, monkeypatch, remedy):
    started = threading.Event()
    crashed = threading.Event()

    def run_until_crash():
        started.set()
        crashed.wait(WAIT_S)

    monkeypatch.setattr(
        "consensus.hosting.deployment.trial.RETRY_S", 3 if remedy == "wait" else 600
    )
    group = begun(replica_group, with_sales("v1"), size=1)
    redeploy(group, with_sales("v2", convert=run_until_crash))
    assert started.wait(WAIT_S)
    group.stop(crash=True)
    crashed.set()
    group.start(wait=False)
    advice(group, "the process has ended during it")
    if remedy == "clean stop":
        group.restart()
    elif remedy == "other code":
        redeploy(group, with_sales("v2", ("price", "tax"), run_until_crash), crash=True)
    assert_recovered(group, [1, 1])


def test_a_leader_whose_trial_has_failed_hands_over(replica_group):
    has_memory = threading.Event()

    def convert():
        if not has_memory.is_set():
            raise MemoryError

    group = begun(replica_group, with_sales("v1"))
    group.stop()
    redeploy(group, with_sales("v2", convert=convert), "a", "b")
    advice(group, "has failed on a, b")
    has_memory.set()
    redeploy(group, with_sales("v2", convert=convert), "c")
    assert_recovered(group, [1, 1])


@pytest.mark.drill("migration-failed")
@pytest.mark.drill("refusal: switch back after Migrate")
@pytest.mark.drill("DEPLOYMENTS.md#rollback-after-a-failed-migration")
@pytest.mark.parametrize("is_on_disk", [False, True])
def test_after_migrate_the_kept_backup_is_the_way_back(replica_group, tmp_path, is_on_disk):
    former = with_sales("v1")
    failing = with_sales("v2", (), fail_after_trial)
    if is_on_disk:
        former = on_disk("v1", 1)
        scripts = (*former.migrations, "DELETE FROM sales", "mistake")
        failing = type("Shop", (former,), {"migrations": scripts}, label="v2")
    group = begun(replica_group, former, trial_timeout_s=0 if is_on_disk else WAIT_S)
    redeploy(group, failing)
    way_back = r"To return to the program 'v1' without loss, copy (\S+) from (\w), and restore all"
    advice(group, way_back)
    redeploy(group, failing)
    for name in group.replicas:
        path = advice(group, way_back, name)[1]
    with pytest.raises(SwitchRefused, match=way_back):
        group.replicas["a"].begin_switch("v1")
    group.replicas["a"].begin_switch("v3")
    group.restore(shutil.copy(path, tmp_path), machines=(former,))
    assert_recovered(group, [1, 1])


@pytest.mark.drill("migration-failed")
@both_kinds
@pytest.mark.parametrize("label", ["v1", "v3"])
def test_after_migrate_a_program_is_checked_and_deployed(replica_group, program, label):
    group = begun(replica_group, program("v1", 1), trial_timeout_s=0, ports=True, size=1)
    redeploy(group, program("v2", 2, convert="mistake"))
    assert "activate" not in advice(group, "Switch to a corrected program with another").string
    assert group.replicas["a"].report().is_migrating
    corrected = program(label, 3, convert="100" if label == "v3" else None)
    check_release(corrected(), group.client_address("a"))
    group._options["trial_timeout_s"] = WAIT_S
    group.switch(corrected)
    assert_recovered(group, [100 if label == "v3" else 1, 3])


def test_a_backup_is_not_kept_through_a_finish_that_the_member_has_missed(replica_group):
    group = begun(replica_group, in_memory("v1", 1), trial_timeout_s=0)
    redeploy(group, in_memory("v2", 2, convert="mistake"), "c")
    wait_until_sync(lambda: trial_of(group, "c") == "omitted", WAIT_S)
    path = Path(group.replicas["c"].report().details["c"].kept_backup)
    assert path.is_file()
    group.stop("c")
    redeploy(group, in_memory("v2", 2), "a", "b")
    shop_of(group).sell()
    group.replicas["a"].begin_switch("v3")
    redeploy(group, in_memory("v3", 3, convert="mistake"))
    wait_until_sync(lambda: not path.exists(), WAIT_S)
    group.stop()
    expected = {Code.MIGRATION_FAILED, Code.LABEL_DIFFERS}
    assert {problem.code for problem in group.problems()} <= expected


@pytest.mark.parametrize("place", ["argument", "class"])
def test_a_trial_changes_no_object_of_the_member(replica_group, place):
    class Shop(in_memory("v2", 2), version=2):
        def __init__(self, fees):
            super().__init__()
            self.fees = fees

        @migration(2)
        def convert(self):
            self.fees[0] *= 100
            self.sales += self.fees

    fees = [5]
    create = lambda kind=Shop: kind(fees)  # noqa: E731
    if place == "class":

        class Shop(in_memory("v2", 2), version=2):
            fees = [5]  # noqa: RUF012

            @migration(2)
            def convert(self):
                type(self).fees[0] *= 100
                self.sales += type(self).fees

        create = Shop
    group = begun(replica_group, in_memory("v1", 1), size=1, checking=False)
    redeploy(group, create)
    assert shop_of(group).prices() == [1, 500]
    group.stop()
    assert group.problems() == []


def test_the_copy_of_a_database_has_the_attributes_of_the_instance(replica_group):
    class Shop(on_disk("v2", 2), version=2):
        @migration(2)
        def convert(self):
            self.db.execute("UPDATE sales SET price = price * ?", [self.settings["factor"]])

    def create():
        shop = Shop()
        shop.settings = {"factor": 100}
        return shop

    group = begun(replica_group, on_disk("v1", 1), size=1)
    redeploy(group, create)
    assert_recovered(group, [100, 2])


def test_without_space_the_switch_continues_with_a_warning(replica_group, monkeypatch):
    full = shutil.disk_usage(".")._replace(free=10)
    group = begun(replica_group, on_disk("v1", 1))
    monkeypatch.setattr(shutil, "disk_usage", lambda path: full)
    redeploy(group, on_disk("v2", 2, convert="100"), "a")
    advice(group, "^warning: the migrations are not tried, because the backup needs", "a")
    redeploy(group, on_disk("v2", 2, convert="100"), "b", "c")
    assert_recovered(group, [100, 2])


def test_a_wrong_time_limit_is_refused(replica_group):
    with pytest.raises(ConfigError, match="0 to omit the trial"):
        replica_group(in_memory("v1", 1), trial_timeout_s=-1)


@pytest.mark.drill("switch-open")
@pytest.mark.parametrize("is_aborted", [False, True])
def test_an_open_switch_names_both_ways(replica_group, is_aborted):
    group = begun(replica_group, in_memory("v1", 1))
    advice(group, f"Restart a, b, c with that program, or {ABORT}$")
    group.clock.advance(61)
    redeploy(group, in_memory("v2", 2), "a")
    advice(group, f"Restart b, c with that program, or {ABORT}", "a")
    assert group.replicas["a"].report().switch_open_s > 60
    if is_aborted:
        group.replicas["a"].abort_switch()
        redeploy(group, in_memory("v1", 1), "a")
    else:
        redeploy(group, in_memory("v2", 2), "b", "c")
    assert_recovered(group, [1, 1 if is_aborted else 2])
    assert group.replicas["a"].report().switch_open_s == 0


@pytest.mark.drill("switch-open")
def test_the_status_says_that_a_joiner_stays_a_learner(replica_group):
    group = begun(replica_group, in_memory("v1", 1), size=1, ports=True)
    group.join("b", machines=(in_memory("v2", 2),), wait=False)
    advice(group, r"Restart a with that program.*\. Learners \(b\) do not count", "b")
    redeploy(group, in_memory("v2", 2), "a")
    assert_recovered(group, [1, 2])
    assert not any(member.learner for member in group.replicas["a"].list_members())


@pytest.mark.drill("switch-open")
@pytest.mark.parametrize("started", ["a", "b"])
def test_a_leader_that_cannot_send_its_state_names_two_remedies(replica_group, started):
    group = replica_group(in_memory("v1", 1), snapshot_entries=10)
    group.stop("c")
    for _ in range(30):
        shop_of(group).sell()
    group.settle()
    group.replicas["a"].begin_switch("v2")
    group.stop()
    redeploy(group, in_memory("v2", 2), "a", "c")
    advice(group, "Start b, or start a with the program 'v1' and follow its status", "a")
    if started == "a":
        redeploy(group, in_memory("v1", 1), "a")
        wait_until_sync(lambda: group.replicas["c"].status().applied_index > 30, WAIT_S)
        advice(group, "Restart a with that program", "a")
        redeploy(group, in_memory("v2", 2), "a")
        assert shop_of(group, "a").sell_later() is None
    redeploy(group, in_memory("v2", 2), "b")
    assert_recovered(group, [*[1] * 30, 2])


@pytest.mark.drill("label-differs")
@pytest.mark.parametrize("remedy", ["start", "switch", "start after a crash"])
def test_the_remedies_of_another_label(replica_group, remedy):
    group = replica_group(in_memory("v1", 1), size=1)
    shop_of(group).sell()
    redeploy(group, in_memory("v2", 2, convert="100"), crash="crash" in remedy)
    if remedy == "switch":
        advice(group, "deploy it with `raftyard switch --machine`")
        group.replicas["a"].begin_switch("v2")
        assert_recovered(group, [100, 2])
    else:
        advice(group, "Start (it|a) with the program 'v1'")
        redeploy(group, in_memory("v1", 1))
        assert_recovered(group, [1, 1])


def test_a_member_that_was_down_at_begin_takes_no_other_initial_values(replica_group):
    def stocked(label, price):
        class Shop(in_memory(label, price)):
            def __init__(self):
                self.sales = [price]

        return Shop

    group = replica_group(stocked("", 10))
    group.stop("c", crash=True)
    group.switch(stocked("v2", 500))
    assert_recovered(group, [10, 500])


def test_a_group_switches_back_from_its_only_database(replica_group):
    group = begun(replica_group, in_memory("v1", 1), Database, skip_calls=["Database"])
    redeploy(group, in_memory("v2", 2, convert="100"))
    shop_of(group).sell()
    group.restart(crash=True)
    group.switch(in_memory("v3", 3, convert="100"), Database)
    assert_recovered(group, [100, 2, 3])


def test_the_leaders_state_ends_the_alarm_about_a_replay(replica_group):
    class Shop(in_memory("v2", 0)):
        @command
        def sell(self):
            self.sales.append(3)

    group = replica_group(in_memory("v2", 2))
    shop_of(group).sell()
    group.settle()
    group.stop("c", crash=True)
    group.replicas["a"].begin_switch("v1")
    redeploy(group, in_memory("v1", 1), "a", "b")
    shop_of(group).sell()
    group.switch(Shop)
    assert_recovered(group, [2, 1, 3])


def test_a_migration_ends_the_warnings_about_the_former_data(replica_group):
    def keyed_by_numbers():
        class Job(pydantic.BaseModel):
            pass

        class Shop(in_memory("v1", 1)):
            ready: Table[int, Job]

            def __init__(self):
                super().__init__()
                self.ready = Table({1: Job()})

        return Shop

    class Job(pydantic.BaseModel):
        _id = pydantic.PrivateAttr(default_factory=uuid.uuid4)

    class Shop(in_memory("v2", 2), version=2):
        ready: Table[tuple[int, int], Job]

        def __init__(self):
            super().__init__()
            self.ready = Table()

        @migration(2)
        def convert(self):
            for number, job in self.ready.items():
                job._id = uuid.UUID(int=number)
            self.ready = Table({(0, number): job for number, job in self.ready.items()})

    group = begun(replica_group, keyed_by_numbers())
    redeploy(group, Shop, "a")
    advice(group, "new private attribute _id", "a")
    # As in ``raftyard check``, an old type is only a note if a migration is pending.
    assert "Shop.ready" not in " ".join(group.replicas["a"].status().problems)
    redeploy(group, Shop, "b", "c")
    assert_recovered(group, [1, 2])
