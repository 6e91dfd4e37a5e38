"""Drills for scheduled backups, and for the procedures that end with a restore."""

import datetime
import math
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.cluster.namespaces import unavailable_reason
from consensus import Replica
from consensus.backup.series import BackupSeries
from consensus.launcher.ports import free_addresses
from tests.drills.shop import ON_DISK, WAIT_S, adding
from tests.drills.shop import drill as drill
from tests.interop import require_minio, require_seaweedfs, unavailable
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow


def files_in(directory):
    return set(directory.glob("*.backup"))


@pytest.mark.drill("backup-failed", "backup-overdue")
@pytest.mark.parametrize("remedy", ["mount", "create"])
def test_the_directory_of_the_backups_is_gone(drill, tmp_path, monkeypatch, remedy):
    monkeypatch.setattr("consensus.report.records.BACKUP_GRACE_S", 1)
    share = tmp_path / "share"
    drill.found(drill.release(), {"backup_directory": share, "backup_interval_s": 1})
    wait_until_sync(lambda: files_in(share), WAIT_S)
    away = share.rename(tmp_path / "away")
    drill.advice("backup-failed", "Mount its volume, or create the directory again")
    drill.advice("backup-overdue", "`raftyard backup save`")
    drill.raftyard("backup", "save", tmp_path / "meanwhile")
    if remedy == "mount":
        away.rename(share)
    else:
        share.mkdir()
    drill.ends_well()


@pytest.mark.timeout(900)
@pytest.mark.drill("BACKUP.md#restore-from-the-bucket", "backup-failed")
def test_backups_in_object_storage(tmp_path):
    """Run the tests of ``buckets.py`` in a network namespace that has only the loopback device."""
    require_seaweedfs()
    require_minio()
    if reason := unavailable_reason():
        unavailable(reason)
    isolated = "unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"
    tests = "pytest", "-q", "-pno:cacheprovider", f"--basetemp={tmp_path}/tests"
    path = Path(__file__).with_name("buckets.py")
    environment = os.environ | {"PYTEST_ADDOPTS": ""}
    subprocess.run([*isolated, sys.executable, "-m", *tests, path], env=environment, check=True)


@pytest.mark.drill("BACKUP.md#return-to-an-earlier-moment")
def test_a_group_returns_to_an_earlier_moment(drill, tmp_path):
    release, commands, entries = drill.release(), 40, 10
    history = math.ceil(commands / (0.9 * entries))
    drill.found(release, size=1, snapshot_entries=entries, history_snapshots=history)
    drill.stop_load()
    for _ in range(2 * commands):  # so that the member discards some history
        drill.add()
    moment = datetime.datetime.now(datetime.UTC) + datetime.timedelta(milliseconds=5)
    later = moment + datetime.timedelta(milliseconds=5)
    wait_until_sync(lambda: datetime.datetime.now(datetime.UTC) > later, WAIT_S)
    for _ in range(commands):
        drill.shop().add("too late")
    directory = "--data-dir", drill.group.replicas["a"].directory
    assert "has the states from index" in drill.invoke("backup", "extract", *directory).output
    drill.group.stop()
    choice = "--machine", f"{release.__name__}:Shop", "--time", moment.isoformat()
    result = drill.invoke("backup", "extract", tmp_path / "earlier", *directory, *choice)
    assert result.exit_code == 0, result.output
    assert "too late" not in drill.invoke("backup", "show", tmp_path / "earlier").output
    drill.group.restore(tmp_path / "earlier", size=1)
    drill.ends_well()


@pytest.mark.drill("BACKUP.md#erase-deleted-data")
def test_deleted_data_are_erased(drill, tmp_path):
    release = drill.release(adding("@command\n    def delete(self): return self.items.pop()"))
    drill.found(release)
    drill.shop().add("confidential")
    drill.shop().delete()
    drill.stop_load()
    full, clean = tmp_path / "shop.backup", tmp_path / "clean.backup"
    drill.raftyard("backup", "save", full)
    assert b"confidential" in full.read_bytes()
    scrub = drill.invoke("backup", "scrub", full, clean, "--machine", f"{release.__name__}:Shop")
    assert scrub.exit_code == 0
    drill.group.restore(clean)
    full.unlink()
    drill.ends_well()
    drill.group.stop()
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert not [path for path in files if b"confidential" in path.read_bytes()]


@pytest.mark.drill("BACKUP.md#change-the-engine")
def test_a_group_moves_to_the_native_engine(drill, tmp_path):
    release = drill.release()
    former = Replica("a", {"a": free_addresses(1)[0]}, tmp_path / "former", engine="pysyncobj")
    shop = former.replicate(release.Shop())
    with former:
        former.wait_ready(WAIT_S)
        shop.add("on PySyncObj")
        drill.acknowledged.append("on PySyncObj")
        former.backup(tmp_path / "backup")
    drill.found(release, restore=tmp_path / "backup")
    drill.ends_well()


@pytest.mark.drill("state-discarded")
@pytest.mark.parametrize("remedy", ["start an intact member", "force", "restore"])
def test_the_databases_are_damaged(drill, tmp_path, remedy):
    drill.found(drill.release(source=ON_DISK))
    if remedy != "start an intact member":
        drill.stop_load()
        drill.group.settle()
    drill.raftyard("backup", "save", tmp_path / "backup")
    group = drill.group
    damaged = "ab" if remedy == "start an intact member" else "abc"
    directories = [group.replicas[name].directory for name in damaged]
    group.stop()
    for directory in directories:
        (database,) = directory.rglob("state-*.sqlite")
        database.write_bytes(b"damaged" * 1000)
    group.start(*damaged, wait=False)
    drill.advice("state-discarded", "Start the other members", "--force-new-cluster or restore")
    if remedy == "force":
        group.stop()
        group.forget("b")
        group.forget("c")
        group.start("a", force_new_cluster=True)
    elif remedy == "restore":
        group.restore(tmp_path / "backup")
    group.start()
    drill.ends_well()


@pytest.mark.drill("FAILURES.md#repair-across-a-deployment")
def test_a_wrong_command_precedes_a_switch(drill, tmp_path):
    first = drill.release()
    second = drill.release(("PRICE = 1", "PRICE = 100"))
    drill.found(first, size=1)
    first_label = drill.label
    drill.stop_load()
    drill.shop().add("wrong")
    wrong = drill.group.replicas["a"].status().applied_index
    drill.start_load()
    directory = drill.group.replicas["a"].directory
    drill.add()
    drill.group.switch(second.Shop)
    drill.add()
    drill.stop_load()
    drill.group.stop()

    def extract(file, release, *options):
        source = "--data-dir", directory, "--machine", f"{release.__name__}:Shop"
        return drill.invoke("backup", "extract", tmp_path / file, *source, *options)

    refusal = extract("whole", second, "--skip", wrong).output
    index = re.search(rf"First extract --index (\d+) with the program '{first_label}'", refusal)
    assert index, refusal
    refusal = extract("whole", first, "--skip", wrong).output
    assert f"First extract --index {index[1]} with this program" in refusal
    assert extract("first", first, "--skip", wrong, "--index", index[1]).exit_code == 0
    second_step = "second", second, "--from-backup", tmp_path / "first"
    assert f"at index {wrong}. Omit that option" in extract(*second_step, "--skip", wrong).output
    result = extract(*second_step)
    assert result.exit_code == 0
    assert "warning" not in result.output
    drill.group.restore(tmp_path / "second")
    assert drill.shop().revenue() == 102
    drill.ends_well()


def test_backups_are_deleted_after_their_volume_has_returned(tmp_path):
    share = tmp_path / "share"
    (tmp_path / "data").mkdir()

    def save(count):
        series = BackupSeries(share, "a", tmp_path / "data", 0)
        for _ in range(count):
            series.begin(0).touch()
            series.prune(2)
        return files_in(share)

    earlier = save(3)
    volume = share.rename(tmp_path / "volume")
    share.mkdir()
    save(5)
    share.rename(tmp_path / "mount point")
    volume.rename(share)
    assert len(save(1) & earlier) == 1
    assert not save(1) & earlier
