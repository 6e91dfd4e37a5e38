"""Files of a data directory that the system cannot read, or that another program deletes."""

import os
import shutil
import subprocess
import sys

import pytest

from chaos.cluster.lossydisk import LossyDisk, unavailable_reason
from consensus import StorageError
from consensus.engines.native import deleted_files
from tests.consensus.hosting.hosts import raftyard
from tests.drills.members import TIMEOUT_S, group  # noqa: F401
from tests.file_faults.machines import InSqlite
from tests.interop import require_program, unavailable
from tests.waiting import wait_until_sync

# ruff: noqa: F811

pytestmark = pytest.mark.slow

START = """
import sys
from consensus import Replica, StorageError
from tests.consensus.served import Notes
from tests.file_faults.machines import InSqlite

replica = Replica.open(sys.argv[1])
replica.replicate(InSqlite() if sys.argv[2:] else Notes())
try:
    replica.start()
except StorageError as error:
    sys.exit(str(error))
"""


def files_of(directory):
    return {path: path.stat().st_size for path in directory.rglob("*.snap*")}


def create_with_snapshots(group):
    group.create("founded", snapshot_entries=10)
    for _ in range(30):
        group.write("a")
    group.assert_whole("abc")
    group.stop()


def start_without_privileges(*arguments):
    command = [sys.executable, "-c", START, *arguments]
    if os.geteuid() == 0:
        command = [require_program("setpriv"), "--bounding-set=-dac_override", *command]
    return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S).stderr


@pytest.fixture
def short_checks(monkeypatch):
    monkeypatch.setattr(deleted_files, "CHECK_INTERVAL_S", 0.05)


@pytest.mark.drill("refusal: Permission denied")
def test_no_member_may_open_its_snapshots(group):
    create_with_snapshots(group)
    files = files_of(group.directory)
    for path in files:
        path.chmod(0o400)
    for name in "abc":
        error = start_without_privileges(group.directory / name)
        assert f"Permission denied: '{group.directory / name}/snap/" in error
        assert "(chown -R, chmod -R u+rwX), and restart the member" in error
    assert files_of(group.directory) == files
    subprocess.run(["chmod", "-R", "u+rwX", group.directory], check=True)
    for name in "abc":
        group.run(name)
    group.assert_whole("abc")


def test_a_database_that_is_not_writable_has_the_same_remedy(group):
    group.run("a", members=group.listed("a"), machine=InSqlite)
    group.notes["a"].add("row")
    group.stop()
    (database,) = group.directory.rglob("*.sqlite")
    database.chmod(0o400)
    error = start_without_privileges(group.directory / "a", "sqlite")
    assert f"{database} cannot be read: Permission denied. Give the member's user access" in error


@pytest.mark.drill("refusal: Input/output error")
@pytest.mark.xdist_group("durability")
def test_a_block_of_one_disk_stays_unreadable(group, tmp_path_factory):
    if unavailable_reason():
        unavailable(unavailable_reason())
    store = tmp_path_factory.mktemp("disk")
    disk = LossyDisk("c", store / "files", group.directory / "c", store / "disk.log", 0)
    disk.mount()
    try:
        create_with_snapshots(group)
        segment = min((group.directory / "c/wal").iterdir())
        disk.command(unreadable=[[f"/wal/{segment.name}", 4096]])
        for name in "ab":
            group.run(name)
        for _ in range(2):
            with pytest.raises(StorageError) as raised:
                group.run("c")
            assert f"Input/output error: '{segment}'" in str(raised.value)
            assert "Restart the member. If the error recurs while the other" in str(raised.value)
        assert not [*(group.directory / "c").rglob("*.damaged")]
        group.replace("c", "d", "a")
        group.assert_whole("abd")
    finally:
        group.stop()
        disk.unmount()


@pytest.mark.drill("files-deleted")
@pytest.mark.parametrize("deleted", ["identity.json", "snap", "machine.json"])
def test_a_clean_up_job_deletes_files_of_all_members(short_checks, group, deleted):
    group.create("founded")
    for name in "abc":
        if deleted == "machine.json":  # it is older than the identity, which each startup writes
            group.run(name)
        path = group.directory / name / deleted
        path.rmdir() if path.is_dir() else path.unlink()
    for name in "abc":
        problem = group.problem(name, "files-deleted", f"{deleted} in {group.directory / name}")
        if deleted != "machine.json":
            wait_until_sync((group.directory / name / deleted).exists, TIMEOUT_S)
    assert problem.is_warning
    assert problem.remedy.startswith("Save a backup now, and exclude the data directory")
    group["a"].backup(group.directory / "backup")
    for name in "abc":
        group.run(name)
    group.assert_whole("abc")


def test_the_identity_is_also_written_at_a_shutdown(group):
    group.create("founded", "a")
    (group.directory / "a/identity.json").unlink()
    group.run("a")
    group.assert_whole("a")


@pytest.mark.parametrize("fate", ["emptied", "replaced"])
def test_a_directory_without_this_log_gets_no_identity(short_checks, group, fate):
    group.create("founded", "a")
    directory = group.directory / "a"
    if fate == "emptied":
        shutil.rmtree(directory / "wal")
        (directory / "identity.json").unlink()
    else:
        moved = directory.rename(group.directory / "moved")
        shutil.copytree(moved / "wal", directory / "wal")
    group.problem("a", "files-deleted", "has deleted the log")
    assert not (directory / "identity.json").exists()


@pytest.mark.drill("refusal: is missing beside a log")
def test_the_identity_of_a_stopped_single_member_is_deleted(group):
    group.create("founded", "a")
    group.stop()
    (group.directory / "a/identity.json").unlink()
    with pytest.raises(StorageError, match=r"is missing beside a log.*`raftyard backup extract`"):
        group.run("a")
    backup = group.directory / "backup"
    machine = "--machine=tests.consensus.served:Notes"
    done = raftyard("backup", "extract", machine, "--data-dir", group.directory / "a", backup)
    assert done.returncode == 0, done.stderr
    group.lose("a")
    group.run("a", restore=backup)
    group.assert_whole("a")
