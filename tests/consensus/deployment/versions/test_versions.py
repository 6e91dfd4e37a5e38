"""A machine's version is activated by the log, when all members have it."""

import contextlib
import re
import runpy
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import pytest

from consensus import (
    Halted,
    InvalidCommand,
    LogFilter,
    MachineVersion,
    MethodMachine,
    Replay,
    Replica,
    StorageError,
    SyncClient,
    context,
    migration,
    proxy,
    read_log,
)
from consensus.codec.state import snapshot_copies
from consensus.runtime.behaviours import Behaviour
from tests.consensus.deployment.versions import releases
from tests.consensus.deployment.versions.releases import first, second
from tests.consensus.hosting.hosts import addresses
from tests.waiting import wait_until_sync

slow = pytest.mark.slow


def upgrade(group, names, machine, crash=False):
    for name in names:
        group.stop(name, crash=crash)
        group.start(name, machines=(machine,))


def active(group):
    group.settle()
    return [group.replicas[name].status().versions["Shop"].active for name in group.names]


def wait_active(group, version):
    wait_until_sync(lambda: set(active(group)) == {version}, 30, f"version {version}")


def wait_compared(group):
    """Wait until the members have compared their current states."""

    def is_compared(replica):
        def check(runner):
            compared = runner.node.group.monitor.differences.compared_index
            return compared >= runner.node.status().applied_index

        return replica._started().read(check)

    def all_compared():
        group.clock.advance(5)
        return all(map(is_compared, group.replicas.values()))

    wait_until_sync(all_compared, 30)


@contextlib.contextmanager
def alone(directory, machine, **options):
    replica = Replica("a", addresses("a"), directory / "a", **options)
    shop = replica.replicate(machine())
    with replica:
        yield replica, shop


def crash(replica):
    replica._started().read(lambda runner: runner.node.halt("the test has crashed it"))


@slow
@pytest.mark.parametrize("crash", [False, True])
def test_the_migration_runs_once_when_the_last_member_has_the_version(replica_group, crash):
    group = replica_group(first())
    shop = group.proxy(second())
    for name in "abc":
        assert active(group) == [1, 1, 1]
        shop.buy(name)
        upgrade(group, name, second(), crash)
    wait_active(group, 2)
    shop.buy("a")
    group.restart(crash=True)
    for name in "abc":
        state = group.proxy(second(), member=name).read()
        assert (state["counts"], state["migrations"]) == ({"a": 2, "b": 1, "c": 1}, 1)
    wait_compared(group)


@slow
@pytest.mark.parametrize("crash", [False, True])
def test_the_former_release_can_return_before_the_activation(replica_group, crash):
    group = replica_group(first())
    shop = group.proxy(first())
    shop.buy("a")
    upgrade(group, "ab", second(), crash)
    shop.buy("b")
    upgrade(group, "ab", first(), crash)
    shop.buy("c")
    wait_compared(group)
    assert group.proxy(first(), member="a").read() == {"orders": ["a", "b", "c"]}


def test_a_new_group_starts_at_the_declared_version(tmp_path):
    for machine in (second(oldest_version=2, auto_activate=False), second()):
        with alone(tmp_path, machine) as (replica, shop):
            orders = shop.buy("a")
            assert (shop.read()["counts"], shop.read()["migrations"]) == ({"a": orders}, 0)
            assert replica.status().versions == {"Shop": MachineVersion(2, 2)}
            assert 'raftyard_machine_active_version{machine="Shop"} 2.0' in replica.metrics()


@slow
def test_an_operator_activates_a_version(replica_group):
    manual = second(auto_activate=False)
    group = replica_group(first())
    group.proxy(first()).buy("a")
    upgrade(group, "ab", manual)
    with pytest.raises(InvalidCommand, match="member c has no command"):
        group.replicas["a"].activate_versions()
    upgrade(group, "c", manual, crash=True)
    group.restart(crash=True)
    assert group.proxy(manual).read()["counts"] == {}
    assert group.replicas["a"].status().versions["Shop"] == MachineVersion(1, 2)
    assert group.replicas["a"].activate_versions() == {"Shop": 2}
    assert group.proxy(manual).read()["counts"] == {"a": 1}


@pytest.mark.slow_variants
@pytest.mark.parametrize("releases", [(first, second), (releases.first_sql, releases.second_sql)])
@pytest.mark.parametrize("from_log", [False, True])
def test_the_former_release_is_refused_after_the_activation(
    tmp_path, releases, from_log, monkeypatch
):
    old, new = (each() for each in releases)
    with alone(tmp_path, old) as (_, shop):
        shop.buy("a")
    if from_log:
        monkeypatch.setattr(
            "consensus.member.attachment.Attachment.save_state", lambda *_: _nothing()
        )
    with alone(tmp_path, new) as (_, shop):
        shop.buy("b")
        state = shop.read()
    try:
        with alone(tmp_path, old) as (replica, _):
            wait_until_sync(lambda: replica.status().halted, 30)
            reason = replica.status().halted
    except StorageError as error:
        reason = str(error)
    assert "has activated version 2 of Shop" in reason
    with alone(tmp_path, new) as (replica, shop):
        assert (shop.read(), replica.status().versions["Shop"].active) == (state, 2)


async def _nothing():
    pass


@pytest.mark.parametrize("clean", [False, True])
def test_a_release_refuses_data_older_than_its_oldest_version(tmp_path, clean):
    with alone(tmp_path, first()) as (replica, shop):
        shop.buy("a")
        if not clean:
            crash(replica)
    with alone(tmp_path, second(oldest_version=2)) as (replica, _):
        wait_until_sync(lambda: "needs at least version 2" in replica.status().halted, 30)
    with alone(tmp_path, second()) as (_, shop):
        assert shop.read()["counts"] == {"a": 1}
    with alone(tmp_path, second(oldest_version=2)) as (_, shop):
        assert shop.buy("b") == 2


@pytest.mark.parametrize("options", [{}, {"halt_on_error": True}])
def test_a_failed_migration_changes_nothing_and_is_reported(tmp_path, options, caplog):
    with alone(tmp_path, first()) as (_, shop):
        shop.buy("secret"), shop.buy("")
    with alone(tmp_path, second(**options)) as (replica, shop):
        shop.buy("b")
        assert shop.read() == {"orders": ["secret", "", "b"], "counts": {}, "migrations": 0}
        (problem,) = replica.status().problems
        assert "to version 2 has failed with ValueError at" in problem
        assert "secret" not in problem + caplog.text
        with pytest.raises(InvalidCommand, match="has failed"):
            replica.activate_versions()
        shop.forget("")
        assert replica.activate_versions() == {"Shop": 2}
        assert (shop.read()["counts"], replica.status().problems) == ({"secret": 1, "b": 1}, ())


@slow
def test_a_corrected_migration_does_not_succeed_in_a_replay_of_the_failed_one(
    replica_group, monkeypatch
):
    monkeypatch.setattr(
        "consensus.deployment.versions.service.VersionService._save_migrations",
        lambda *_: _nothing(),
    )
    group = replica_group(first())
    group.proxy(first()).buy("")
    upgrade(group, "abc", second())
    wait_until_sync(lambda: any("has failed" in each for each in group.problems()), 30)
    group.proxy(second()).buy("a")
    upgrade(group, "a", releases.corrected(), crash=True)
    assert active(group) == [1, 1, 1]
    upgrade(group, "bc", releases.corrected())
    wait_active(group, 2)
    for name in "abc":
        state = group.proxy(second(), member=name).read()
        assert (state["counts"], state["migrations"]) == ({"a": 1}, 1)
    assert not [each for each in group.problems() if "state differs" in each]


def test_a_migration_that_leaves_an_unstorable_state_has_failed(tmp_path):
    with alone(tmp_path, first()) as (_, shop):
        shop.buy("a")
    with alone(tmp_path, releases.unstorable()) as (replica, shop):
        shop.buy("a")
        assert replica.status().versions["Shop"] == MachineVersion(1, 2)
        (problem,) = replica.status().problems
        assert "has failed with a state that cannot be stored" in problem
        assert "'counts'" in problem
        assert "secret" not in problem
    with alone(tmp_path, second()) as (_, shop):
        assert shop.read() == {"orders": ["a", "a"], "counts": {"a": 2}, "migrations": 1}


def test_a_state_that_cannot_be_copied_is_reported_and_the_group_continues(tmp_path, monkeypatch):
    """A long chain cannot be copied before the activation of 0.10."""
    monkeypatch.setattr(snapshot_copies, "COPIES_OF_LINKED_OBJECTS", Behaviour((99, 0)))
    with alone(tmp_path, releases.with_receipt(first())) as (replica, shop):
        shop.keep()
        replica.save_snapshot()
    with alone(tmp_path, releases.with_receipt(second())) as (replica, shop):
        shop.buy("a")
        # On a busy host, logging the deep tracebacks blocks the member for seconds.
        (problem,) = (it for it in replica.status().problems if it.code != "member-slow")
        assert "has failed with RecursionError at" in problem
        assert shop.discard() == 1
        assert replica.activate_versions() == {"Shop": 2}


def test_a_version_is_not_activated_after_a_failed_script(tmp_path):
    with alone(tmp_path, releases.first_sql()) as (_, shop):
        shop.buy("a"), shop.buy("a")
    with alone(tmp_path, releases.unique_sql()) as (replica, shop):
        shop.buy("b")
        with pytest.raises(InvalidCommand, match=r"stays at version 1: .*UNIQUE"):
            replica.activate_versions()
        assert replica.status().versions["Shop"] == MachineVersion(1, 2)
    with alone(tmp_path, releases.first_sql()) as (replica, shop):
        shop.buy("c")
        assert replica.status().problems == ()


def test_a_sql_release_refuses_older_data_before_it_runs_a_script(tmp_path):
    with alone(tmp_path, releases.first_sql()) as (_, shop):
        shop.buy("a")
    try:
        with alone(tmp_path, releases.second_sql(oldest_version=2)) as (replica, _):
            wait_until_sync(lambda: replica.status().halted, 30)
            reason = replica.status().halted
    except StorageError as error:
        reason = str(error)
    assert "needs at least version 2" in reason
    with alone(tmp_path, releases.first_sql()) as (replica, shop):
        shop.buy("b")
        assert replica.status().problems == ()


def test_a_replay_with_the_corrected_migration_skips_the_failed_attempt(tmp_path):
    for machine, customer in (first(), ""), (second(), "a"), (releases.corrected(), "b"):
        with alone(tmp_path, machine) as (_, shop):
            shop.buy(customer)
    failed, _ = (each.index for each in read_log(tmp_path / "a", LogFilter(kind="version")))
    with (
        Replay(releases.corrected()(), tmp_path / "a", index=failed - 1) as replay,
        pytest.raises(Halted, match=f"another migration .*--skip {failed}"),
    ):
        replay.step()
    with Replay(releases.corrected()(), tmp_path / "a", skip=[failed], rerun_from=1) as replay:
        assert replay.machine.counts == {"a": 1, "b": 1}


def test_a_replay_with_the_former_release_does_not_advise_to_change_the_group(tmp_path):
    for machine in first(), second():
        with alone(tmp_path, machine) as (_, shop):
            shop.buy("a")
    with Replay(first()(), tmp_path / "a", index=3) as replay, pytest.raises(Halted) as raised:
        replay.step()
    assert "has activated version 2 of Shop" in str(raised.value)
    assert "raftyard skip" not in str(raised.value)


def test_a_state_that_a_program_gave_to_an_unused_machine_is_migrated(tmp_path):
    with alone(tmp_path, first()) as (_, shop):
        shop.buy("a")
    with Replay(first()(), tmp_path / "a", index=0) as replay:
        replay.machine.orders.append("imported")
        replay.save(tmp_path / "backup")
    with alone(tmp_path / "new", second(), restore=tmp_path / "backup") as (_, shop):
        assert shop.read() == {"orders": ["imported"], "counts": {"imported": 1}, "migrations": 1}


def test_an_old_backup_is_migrated_after_its_restore(tmp_path):
    with alone(tmp_path / "old", first()) as (replica, shop):
        shop.buy("a")
        replica.backup(tmp_path / "1.backup")
    with alone(tmp_path / "new", second(), restore=tmp_path / "1.backup") as (replica, shop):
        assert shop.read()["counts"] == {"a": 1}
        replica.backup(tmp_path / "2.backup")
    with alone(tmp_path / "newer", second(), restore=tmp_path / "2.backup") as (_, shop):
        assert shop.read()["migrations"] == 1


def test_sql_scripts_wait_for_the_operator_too_and_run_before_the_migration(tmp_path):
    manual = releases.second_sql(auto_activate=False)
    with alone(tmp_path, releases.first_sql()) as (_, shop):
        shop.buy("a")
    with alone(tmp_path, manual) as (replica, shop):
        shop.buy("b")
        with pytest.raises(Exception, match="no such table"):
            shop.read()
        assert replica.activate_versions() == {"Shop": 2}
        shop.buy("c")
        crash(replica)
    with alone(tmp_path, manual) as (replica, shop):
        shop.buy("d")
        assert shop.read() == ["a", "b", "c", "d"]
    with alone(tmp_path / "new", manual) as (_, shop):
        shop.buy("a")
        assert shop.read() == ["a"]


def test_an_initial_value_that_the_former_release_cannot_read_causes_a_warning(tmp_path, caplog):
    with alone(tmp_path, first()) as (_, shop):
        shop.buy("a")
    path = tmp_path / "a" / "group.json"  # the releases share a module, and so their classes
    path.write_text(path.read_text().replace('"Totals"', '"Other"'))
    with alone(tmp_path, releases.with_new_class()):
        assert "has no class Totals, which __init__ puts into Shop.totals" in caplog.text


def test_a_unit_test_chooses_the_version():
    shop = second()()
    with context.testing(version=1):
        shop.buy("a")
    assert shop.counts == {}
    shop.count_orders()
    shop.buy("a")
    assert shop.counts == {"a": 2}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "declare that version"),
        ({"version": "2"}, "whole numbers"),
        ({"version": 2, "oldest_version": 3}, "whole numbers"),
    ],
)
def test_a_wrong_declaration_is_refused(options, message):
    with pytest.raises(TypeError, match=message):

        class Shop(MethodMachine, **options):
            @migration(2)
            def change(self): ...


@slow
def test_a_release_is_rolled_through_three_processes_under_load_and_kills(tmp_path):
    peers, clients, processes = addresses("abc"), addresses("abc"), {}

    def start(name, release):
        if name in processes:
            with processes[name] as process:
                process.kill()
        arguments = [release, name, tmp_path / name, clients[name], *peers.values()]
        command = [sys.executable, "-m", releases.__name__, *arguments]
        processes[name] = subprocess.Popen(command, stdin=subprocess.PIPE)

    def wait_healthy():
        bought = len(acknowledged)
        wait_until_sync(lambda: all(client.health().values()), 90, "healthy members")
        wait_until_sync(lambda: len(acknowledged) > bought + 20, 60, "further orders")

    def buy():
        while not done.is_set():
            acknowledged.append(shop.buy(str(len(acknowledged) % 7)))

    acknowledged, done = [], threading.Event()
    with SyncClient([*clients.values()]) as client, contextlib.ExitStack() as cleanup:
        cleanup.callback(lambda: [each.communicate() for each in processes.values()])
        for name in "abc":
            start(name, "1")
        shop = proxy(client, second(), timeout_s=60)
        (load := threading.Thread(target=buy)).start()
        cleanup.callback(lambda: (done.set(), load.join()))
        for name, release in ("a2", "b2", "a1", "a2", "c2", "b2"):
            wait_healthy()
            start(name, release)
        wait_healthy()
        done.set()
        load.join()
        assert acknowledged == [*range(1, len(acknowledged) + 1)]
        for address in clients.values():
            with SyncClient([address]) as member:
                state = proxy(member, second()).read()
                assert len(state["orders"]) == len(acknowledged)
                assert (state["counts"], state["migrations"]) == (Counter(state["orders"]), 1)
        assert all(client.health().values())


def test_the_example_of_the_manual(tmp_path):
    root = Path(__file__).parents[4]
    page = (root / "docs/library/DEPLOYMENTS.md").read_text()
    (diff,) = re.findall(r"^```diff\n(.*?)^```", page, re.MULTILINE | re.DOTALL)
    program = (root / "examples/shop/shop.py").read_text()
    program = program.replace("(MethodMachine)", '(MethodMachine, label="v1")')
    for hunk in map(str.splitlines, diff.split("@@\n")):
        before = "\n".join(line[1:] for line in hunk if not line.startswith("+"))
        after = "\n".join(line[1:] for line in hunk if not line.startswith("-"))
        program = program.replace(before, after)
    (tmp_path / "example.py").write_text(program)
    shop = runpy.run_path(tmp_path / "example.py", {"migration": migration})["Shop"]()
    with context.testing(version=1):
        shop.place("ada", [])
    assert shop.order_count == 0
    shop.count_orders()
    with context.testing(version=2):
        shop.place("bob", [])
    assert shop.order_count == 2
