"""No snapshot or checkpoint replaces a log from which another program can recover the state."""

import contextlib
import json
import time

import pytest

from consensus import MethodMachine, Replica, command, query
from consensus.deployment import broken_rules
from consensus.errors import SnapshotFailed
from consensus.launcher.ports import free_addresses
from consensus.member import attachment
from consensus.services.checks import kept_log
from statemachines import SqliteMachine
from tests.consensus.member.gifts import with_gifts
from tests.waiting import wait_until_sync

WAIT_S = 60


class Receipts(SqliteMachine, label="one"):
    pass


@pytest.fixture(params=["native", "pysyncobj"])
def engine(request):
    return request.param


@pytest.fixture(params=[[], [Receipts]], ids=["snapshots", "checkpoints"])
def running(request, engine, tmp_path, monkeypatch):
    monkeypatch.setattr(attachment, "CHECKPOINT_INTERVAL_S", 0.01)
    members = {"a": free_addresses(1)[0]}

    @contextlib.contextmanager
    def run(*, is_stored):
        options = {"engine": engine, "snapshot_entries": 3, "timeout_s": WAIT_S}
        replica = Replica("a", members, tmp_path, **options)
        shop = replica.replicate(with_gifts(is_stored=is_stored)())
        for machine in request.param:
            replica.replicate(machine())
        with replica:
            yield replica, shop

    return run


def save(replica):
    """Write a snapshot or a checkpoint, as the member does when one is due."""
    replica._run(lambda node: node.group.attachment._write_state())


def test_a_requested_snapshot_fails_while_the_log_is_kept(running):
    with running(is_stored=False) as (replica, shop):
        shop.sell(False)
        replica.save_snapshot()
        shop.sell(True)
        with pytest.raises(SnapshotFailed, match="the log is kept"):
            replica.save_snapshot()


def test_a_fix_recovers_the_changes(running):
    with running(is_stored=False) as (replica, shop):
        for _ in range(10):  # the next command is not among those that are checked
            shop.sell(False)
        for count in range(1, 20):
            assert shop.sell(True) == count
            with pytest.raises(SnapshotFailed, match="class attribute"):
                save(replica)
    with running(is_stored=True) as (replica, shop):
        assert shop.sell(True) == 20
        save(replica)


def test_the_log_is_kept_only_up_to_the_limit(running, monkeypatch):
    monkeypatch.setattr(kept_log, "KEPT_BYTES_MAX", 3000)
    with running(is_stored=False) as (replica, shop):
        for _ in range(100):  # the commands before a complete snapshot do not count
            shop.sell(False)
        save(replica)
        shop.sell(True)
        with pytest.raises(SnapshotFailed, match="class attribute"):
            save(replica)
        for _ in range(100):
            shop.sell(False)
        save(replica)
    with running(is_stored=True) as (_, shop):
        assert shop.sell(False) == 0


def till(price=10, *, has_new_code=False):
    class Till(MethodMachine, label="by hand"):
        def __init__(self):
            self.revenue = 0

        if has_new_code:

            @command
            def sell(self):
                self.revenue += 12

        else:

            @command
            def sell(self):
                self.revenue += price

        @command
        def ping(self, text: str = ""):
            pass

        @query
        def read(self):
            return self.revenue

    return Till


def wait_until_hashed(group):
    """Wait until "a" has compared its current state, and has had the chance to save the hashes."""
    replica = group.replicas["a"]
    index = replica.status().applied_index

    async def hashed_index(node):
        return max((each for each, _ in node.group.monitor._table.own["hashes"]), default=0)

    def is_hashed():
        group.clock.advance(1)
        return replica._run(hashed_index) >= index

    wait_until_sync(is_hashed, WAIT_S)


def wait_until_saved(group):
    """Wait until "a" has saved the hashes of its current state."""
    hashes = group.replicas["a"].directory / "hashes.json"

    def is_saved():
        group.clock.advance(1)
        index = group.replicas["a"].status().applied_index
        return hashes.exists() and json.loads(hashes.read_text())["index"] == index

    wait_until_sync(is_saved, WAIT_S)


@pytest.fixture
def replayed(replica_group, frequent_checks):
    """Sell once for 10, crash, and replay the log with another program."""

    def start(program, size=1):
        group = replica_group(till(), size=size, checking=False)
        group.callers["a"][0].sell()
        wait_until_saved(group)
        group.restart("a", crash=True, machines=(program,))
        assert group.callers["a"][0].read() == 12
        assert advises_previous_program(group)
        return group, group.callers["a"][0]

    return start


def advises_previous_program(group):
    group.problems()
    problems = [each for each in group.replicas["a"].status().problems if "replay" in each.code]
    assert problems
    return any("with the previous program" in each.remedy for each in problems)


def test_the_previous_program_undoes_a_replay_with_new_code_after_further_commands(replayed):
    group, shop = replayed(till(has_new_code=True))
    shop.ping()
    wait_until_hashed(group)
    with pytest.raises(SnapshotFailed, match="the log is kept"):
        group.replicas["a"].save_snapshot()
    assert advises_previous_program(group)
    group.restart(machines=(till(),))
    assert group.callers["a"][0].read() == 10
    assert not [each for each in group.replicas["a"].status().problems if "replay" in each.code]


def test_the_advice_ends_when_the_log_reaches_its_limit(replayed, monkeypatch):
    monkeypatch.setattr(kept_log, "KEPT_BYTES_MAX", 3000)
    group, shop = replayed(till(has_new_code=True))
    shop.ping("x" * 3000)
    assert advises_previous_program(group)
    group.replicas["a"].save_snapshot()
    assert not advises_previous_program(group)
    group.restart()
    assert group.callers["a"][0].read() == 12
    assert not [each for each in group.replicas["a"].status().problems if "replay" in each.code]


@pytest.mark.drill("replay-differs")
def test_the_advice_for_a_changed_constant_ends_with_the_next_command(replayed, tmp_path):
    group, _ = replayed(till(12))
    with pytest.raises(SnapshotFailed, match="the log is kept"):
        group.replicas["a"].save_snapshot()
    group.restart(machines=(till(),))
    group.replicas["a"].backup(tmp_path / "backup")
    group.restart(crash=True, machines=(till(12),))
    group.callers["a"][0].ping()
    wait_until_sync(lambda: not advises_previous_program(group), WAIT_S)
    assert "restore a backup" in str(group.replicas["a"].status().problems)
    group.restore(tmp_path / "backup", size=1, machines=(till(),))
    group.callers["a"][0].sell()
    assert group.callers["a"][0].read() == 20


@pytest.mark.slow
def test_with_other_members_the_advice_ends_with_the_snapshot(replayed):
    group, shop = replayed(till(12), size=3)
    shop.ping()
    assert advises_previous_program(group)
    group.replicas["a"].save_snapshot()
    assert not advises_previous_program(group)
    group.restart("a", machines=(till(),))
    group.replicas["a"].rebuild()
    assert group.callers["a"][0].read() == 10
    group.problems()


SETTINGS = {"price": 10}


class Priced(MethodMachine):
    def __init__(self):
        self.revenue = 0

    @command
    def sell(self):
        self.revenue += SETTINGS["price"]


class Caching(Priced):
    __not_state__ = ("Caching.revenue",)


class Stamping(Priced):
    @command
    def stamp(self):
        return time.time()


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "size"), [(Caching, 1), (Stamping, 1), (Priced, 3)])
def test_a_cache_a_known_mistake_or_a_member_with_peers_causes_no_halt(
    monkeypatch, replica_group, frequent_checks, kind, size
):
    monkeypatch.setattr(broken_rules, "mistakes_of", lambda *_: None)  # as in an existing group
    group = replica_group(kind, size=size, checking=False)
    group.callers["a"][0].sell()
    wait_until_saved(group)
    group.stop(crash=True)
    monkeypatch.setitem(SETTINGS, "price", 12)
    group.start()
    group.callers["a"][0].sell()
    assert "replay-differs" in [each.code for each in group.problems()]
