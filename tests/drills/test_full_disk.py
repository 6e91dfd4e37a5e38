"""The disk of a member with an on-disk machine is full when it writes a checkpoint."""

import contextlib
from pathlib import Path

import pytest

from consensus import ConsensusError
from statemachines import Database
from tests.waiting import wait_until_sync

FULL = Path("/dev/full")


@pytest.mark.slow
@pytest.mark.skipif(not FULL.exists(), reason="this system has no device that is always full")
def test_the_halt_names_the_error_and_a_restart_brings_the_data_back(replica_group, caplog):
    group = replica_group(Database, size=1, timeout_s=60)
    replica, database = group.replicas["a"], group.proxy(Database)
    database.execute("CREATE TABLE items AS SELECT 7")
    replica.save_snapshot()
    (link := replica.directory / "checkpoint.tmp").symlink_to(FULL)
    with contextlib.suppress(ConsensusError):  # another command may cause the checkpoint first
        database.execute("CREATE TABLE others (number)")
    wait_until_sync(lambda: replica.status().halted, 60)
    (logged,) = [each for each in caplog.messages if "node halted" in each]
    for text in logged, *group.problems():
        assert "No space left on device. Check the disk of the data directory, and start" in text
    link.unlink()
    group.restart()
    assert database.query("SELECT * FROM items") == [(7,)]
    assert not group.replicas["a"].health().problems
