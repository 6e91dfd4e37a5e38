"""Migrations that end the process, as the kernel does when the memory is full."""

import re
import subprocess
import sys

import pytest

from tests.consensus.group.program.switch.processes import WAIT_S, deployment

pytestmark = pytest.mark.slow

KILL = "os.kill(os.getpid(), 9)"


@pytest.fixture
def group(tmp_path):
    with deployment(tmp_path, "a") as group:
        group.start("a", "v1")
        group.shop.add()
        group.client.begin_switch("v2")
        yield group


@pytest.mark.drill("migration-failed")
def test_the_next_start_takes_an_abort(group):
    group.start("a", "v2", KILL)
    group.wait_for_end("a")
    group.start("a", "v2", KILL)
    group.wait_for_advice("`raftyard switch --abort` and start them with the program 'v1'")
    group.client.abort_switch()
    group.start("a", "v1")
    assert group.shop.add() == 2
    group.wait_until_healthy()


@pytest.mark.drill("migration-failed")
def test_after_migrate_a_skipped_migration_counts_as_failed(group):
    convert = f"if threading.current_thread() is threading.main_thread(): {KILL}"
    for _ in range(3):  # the second start finds the entry, and the third names it
        group.start("a", "v2", convert)
        group.wait_for_end("a")
    skip = re.findall(r"`raftyard (skip .*?)`", group.cluster.named("a").log.read_text())[-1]
    command = [sys.executable, "-m", "consensus.cli", *skip.split()]
    subprocess.run(command, check=True, timeout=WAIT_S)
    group.start("a", "v2", convert)
    group.wait_for_advice("skipped a migration. Switch to a corrected program with another label")
    group.client.begin_switch("v3")
    group.client.abort_switch()
    group.wait_for_advice("skipped a migration")
    group.start("a", "v2", convert)  # from the snapshot of the aborted Begin
    group.wait_for_advice("skipped a migration")
    group.client.begin_switch("v3")
    group.start("a", "v3", "self.total *= 100")
    assert group.shop.add() == 101
    group.wait_until_healthy()
