"""No snapshot or checkpoint replaces a log from which a fix can recover a class attribute."""

import contextlib

import pytest

from consensus import Replica
from consensus.errors import SnapshotFailed
from consensus.group import attachment
from consensus.group.checks import kept_log
from consensus.launcher.ports import free_addresses
from statemachines import SqliteMachine
from tests.consensus.group.gifts import with_gifts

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
