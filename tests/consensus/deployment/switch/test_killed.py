"""Migrations that end the process, as the kernel does when the memory is full."""

import re
import shutil
import subprocess
import sys

import pytest

from consensus import restore_backup
from tests.consensus.deployment.switch.processes import WAIT_S, deployment

pytestmark = pytest.mark.slow

KILL = "os.kill(os.getpid(), 9)"
KILL_AFTER_TRIAL = f"if threading.current_thread() is threading.main_thread(): {KILL}"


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
    convert = KILL_AFTER_TRIAL
    for _ in range(3):  # the second start finds the entry, and the third names it
        group.start("a", "v2", convert)
        group.wait_for_end("a")
    skip = re.findall(r"`raftyard (skip .*?)`", group.cluster.named("a").log.read_text())[-1]
    command = [sys.executable, "-m", "consensus.cli", *skip.split()]
    subprocess.run(command, check=True, timeout=WAIT_S)
    group.start("a", "v2", convert)
    group.wait_for_advice("skipped a migration. Switch to a corrected")
    group.client.begin_switch("v3")
    group.client.abort_switch()
    group.wait_for_advice("skipped a migration")
    group.start("a", "v2", convert)  # from the snapshot of the aborted Begin
    group.wait_for_advice("skipped a migration")
    group.client.begin_switch("v3")
    group.start("a", "v3", "self.total *= 100")
    assert group.shop.add() == 101
    group.wait_until_healthy()


@pytest.mark.drill("label-differs")
def test_after_migrate_the_log_and_the_former_program_name_the_kept_backup(group, tmp_path):
    for _ in range(3):
        group.start("a", "v2", KILL_AFTER_TRIAL)
        group.wait_for_end("a")
    member = group.cluster.named("a")
    in_log = r"since (\S+) was saved. To return to the program 'v1', copy that backup"
    path = re.findall(in_log, member.log.read_text())[-1]
    group.start("a", "v1")
    group.wait_for_advice(f"To return to the program 'v1' without loss, copy {path} from a")
    endpoints = ["--endpoints", *group.cluster.endpoints]
    command = [sys.executable, "-m", "consensus.cli", "status", *endpoints]
    status = subprocess.run(command, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert "v1 on a" in status.stdout  # the log has Migrate, so that is not the group's label
    copy = shutil.copy(path, tmp_path)
    group.cluster.kill(member)
    shutil.rmtree(member.data)
    restore_backup(copy, "a", {"a": member.peer}, member.data)
    group.start("a", "v1")
    assert group.shop.add() == 2
    group.wait_until_healthy()
