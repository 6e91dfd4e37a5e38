"""Members save backups at an interval, and delete only their own."""

import asyncio
import bz2
import errno
import gzip
import io
import lzma
import shutil
import stat
import subprocess
import sys
import threading

import pytest

from consensus import Replica, SyncClient, proxy
from consensus.backup import file, series
from consensus.backup.file import open_backup
from consensus.backup.saving import save_backup
from consensus.errors import ConfigError, DataDamaged, ReadFailed, StorageError
from consensus.hosting import backups
from consensus.hosting.start import joining
from consensus.problems import Code, Problem
from consensus.testing.clock import HostClocks
from tests.consensus.hosting.hosts import addresses, raftyard
from tests.consensus.served import Notes, Served
from tests.disks import fill, small_disk
from tests.waiting import wait_until_sync

WAIT_S = 60
OFTEN = {"backup_interval_s": 0.02, "backup_keep": 2}


@pytest.fixture
def saved(tmp_path):
    return tmp_path / "saved"


def status(replica):
    return replica._started().runner.backups.status()


def next_backups(replica, count=1):
    """Wait for backups that begin after the call, and return the path of the last."""
    for _ in range(count + 1):  # one may be running
        before = status(replica).path
        wait_until_sync(lambda before=before: status(replica).path != before, WAIT_S)
    return status(replica).path


def first_backup(replica):
    wait_until_sync(lambda: status(replica).path, WAIT_S)
    return status(replica).path


def wait_for_problem(replica, code, words):
    def has_problem():
        problems = map(Problem.of, replica.status().problems)
        return any(each.code is code and words in each for each in problems)

    wait_until_sync(has_problem, WAIT_S, words)


def files(directory, pattern="*"):
    return {path.name for path in directory.glob(pattern)}


def test_the_latest_backups_stay_and_can_be_restored(hosts, saved):
    saved.mkdir()
    foreign = {"manual.backup", "20200101T000000Z-a-00000000.backup", "x.backup.abc.part"}
    for name in foreign:
        (saved / name).touch()
    hosts.start("a", addresses("a"), backup_directory=saved, **OFTEN).add("kept")
    next_backups(hosts["a"], 3)
    assert hosts["a"].report().last_backup[0] == "a"
    hosts.stop()
    own = files(saved) - foreign
    assert files(saved) >= foreign and 2 <= len(own) <= 3  # the stop may come before a deletion
    for name in own:
        assert stat.S_IMODE((saved / name).stat().st_mode) == 0o600
    assert hosts.start("b", addresses("b"), restore=saved / max(own)).all() == ["kept"]


@pytest.mark.slow
def test_members_share_a_directory_and_need_a_majority(hosts, saved, monkeypatch):
    members = addresses("abc")
    hosts.start_all(members, backup_directory=saved, **OFTEN).add("first")
    index = hosts["a"].status().applied_index
    for name in members:
        next_backups(hosts[name], 3)
    monkeypatch.setattr(backups, "READ_TIMEOUT_S", 0.2)
    hosts.stop("a", "b")
    wait_for_problem(hosts["c"], Code.BACKUP_FAILED, "a scheduled backup failed")
    failures, latest = status(hosts["c"]).failures, status(hosts["c"]).path
    wait_until_sync(lambda: status(hosts["c"]).failures > failures + 1, WAIT_S)
    assert status(hosts["c"]).path == latest
    hosts.stop()
    for name in members:
        assert 2 <= len(files(saved, f"*-{name}-*")) <= 3
    for path in saved.iterdir():
        with open_backup(path) as backup:
            assert backup.info.index >= index
    assert stat.S_IMODE(saved.stat().st_mode) == 0o700


@pytest.mark.slow_variants
@pytest.mark.parametrize("how", ["restore", "founding", "force", "copied list"])
def test_a_new_group_deletes_no_backup_of_the_former_one(hosts, saved, tmp_path, how):
    members, options = addresses("a"), {"backup_directory": saved, **OFTEN}
    hosts.start("a", members, **options).add("first")
    hosts["a"].add_member("lost", addresses("b")["b"], learner=True)
    next_backups(hosts["a"], 2)
    hosts.stop()
    former, listed = files(saved), (tmp_path / "a" / series.FILE_NAME).read_bytes()
    if how == "force":
        options["force_new_cluster"] = True
    else:
        shutil.rmtree(tmp_path / "a")
    if how == "restore":
        options["restore"] = saved / max(former)
    if how == "copied list":
        (tmp_path / "a").mkdir()
        (tmp_path / "a" / series.FILE_NAME).write_bytes(listed)
    hosts.start("a", members, **options)
    next_backups(hosts["a"], 4)
    hosts.stop()
    assert former < files(saved) and len(files(saved) - former) <= 3


def test_restarts_displace_no_backup_and_clock_steps_delete_the_oldest(hosts, saved):
    members, clocks, paths = addresses("a"), HostClocks(), []
    # Each start but the second is more than an hour after the latest backup, or before it.
    for ahead_s in 0, 1800, 7200, -86400, -80000:
        clocks.ahead_s["a"] = ahead_s
        hosts.start(
            "a", members, backup_directory=saved, backup_keep=2, clock=clocks.of_member("a")
        )
        if ahead_s == 1800:
            assert first_backup(hosts["a"]) == paths[0] and status(hosts["a"]).age_s >= 1800
        else:
            wait_until_sync(lambda: status(hosts["a"]).path not in ("", *paths), WAIT_S)
            paths.append(status(hosts["a"]).path)
        hosts.stop()
    assert {str(path) for path in saved.iterdir()} == set(paths[-2:])


def test_nothing_is_deleted_before_a_new_backup_is_verified(hosts, saved, monkeypatch):
    notes = hosts.start("a", addresses("a"), backup_directory=saved, **OFTEN | {"backup_keep": 1})
    first_backup(hosts["a"])
    write = file.BackupWriter.write
    with monkeypatch.context() as patch:
        patch.setattr(file.BackupWriter, "write", lambda self, data: write(self, data[:-1] + b"?!"))
        wait_for_problem(hosts["a"], Code.BACKUP_FAILED, "checksum is wrong")
        latest, failures = status(hosts["a"]).path, status(hosts["a"]).failures
        wait_until_sync(lambda: status(hosts["a"]).failures > failures + 2, WAIT_S)
        assert [*map(str, saved.glob("*.backup"))] == [latest]
        assert notes.add("still serving") == 1 and hosts["a"].health(WAIT_S).healthy
    wait_until_sync(lambda: not hosts["a"].status().problems, WAIT_S)


@pytest.mark.slow
@pytest.mark.parametrize("shares_disk", [False, True])
def test_a_full_disk_is_a_warning(hosts, tmp_path, shares_disk):
    with small_disk(tmp_path / "disk", 100 * 2**20 if shares_disk else 65536) as disk:
        filler = None if shares_disk else fill(disk)
        hosts.directory = disk if shares_disk else tmp_path
        notes = hosts.start("a", addresses("a"), backup_directory=disk / "saved", **OFTEN)
        reason = "which needs the remaining" if shares_disk else "No space left"
        wait_for_problem(hosts["a"], Code.BACKUP_FAILED, reason)
        assert notes.add("first") == 1 and hosts["a"].health(WAIT_S).healthy
        if filler:
            filler.unlink()
            first_backup(hosts["a"])
        hosts.stop()


def test_a_disk_that_does_not_answer_makes_a_backup_overdue(hosts, saved, monkeypatch):
    answers = threading.Event()

    def hang(self, data):
        answers.wait()
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(file.BackupWriter, "write", hang)
    monkeypatch.setattr("consensus.report.records.BACKUP_GRACE_S", 0)
    monkeypatch.setattr("consensus.backup.saving.CLEAN_UP_S", 0.05)
    try:
        notes = hosts.start("a", addresses("a"), backup_directory=saved, **OFTEN)
        wait_for_problem(hosts["a"], Code.BACKUP_OVERDUE, "there is none")
        assert notes.add("first") == 1 and hosts["a"].health(WAIT_S).healthy
        hosts.stop()
    finally:
        answers.set()


@pytest.mark.slow
def test_a_write_that_hangs_ends_the_attempt(hosts, saved, monkeypatch):
    answers = threading.Event()
    with monkeypatch.context() as patch:
        patch.setattr(file.BackupWriter, "write", lambda *_: answers.wait(WAIT_S))
        patch.setattr("consensus.backup.saving.STALL_S", 0.2)
        patch.setattr("consensus.backup.saving.CLEAN_UP_S", 0.05)
        hosts.start("a", addresses("a"), backup_directory=saved, **OFTEN)
        wait_for_problem(hosts["a"], Code.BACKUP_FAILED, "does not answer")
    first_backup(hosts["a"])
    answers.set()


def test_the_start_does_not_touch_the_volume(saved, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.delattr("os.lstat")
        patch.delattr("os.stat")
        schedule = backups.create_schedule(saved, None, None, tmp_path / "a")
    assert schedule.status().directory == str(saved)


@pytest.mark.parametrize("directory", ["s3://bucket/shop", "host:/path", "me@host:path", "$HOME/x"])
def test_a_directory_that_is_no_path_is_rejected(directory, tmp_path):
    with pytest.raises(ConfigError, match="absolute local path"):
        backups.create_schedule(directory, None, None, tmp_path)
    remedy = tmp_path / directory
    schedule = backups.create_schedule(remedy, None, None, tmp_path / "a")
    assert schedule.status().directory == str(remedy)


@pytest.mark.parametrize("directory", ["~/x", "of-host:7001"])
def test_an_unusual_local_path_is_accepted(directory, tmp_path):
    schedule = backups.create_schedule(directory, None, None, tmp_path)
    assert "~" not in schedule.status().directory


@pytest.mark.slow
def test_a_missing_directory_is_reported_and_pruned_after_its_return(hosts, saved, tmp_path):
    members = addresses("a")
    hosts.start("a", members, backup_directory=saved, **OFTEN)
    next_backups(hosts["a"])
    hosts.stop()
    earlier = files(saved)
    away = saved.rename(tmp_path / "away")
    hosts.start("a", members, backup_directory=saved, **OFTEN)
    wait_for_problem(hosts["a"], Code.BACKUP_FAILED, "is gone")
    assert not saved.exists()
    away.rename(saved)
    wait_until_sync(lambda: earlier.isdisjoint(files(saved)), WAIT_S)


@pytest.mark.slow
def test_a_volume_that_is_full_and_then_unmounted(hosts, tmp_path):
    members = addresses("a")
    with small_disk(tmp_path / "disk", 65536) as disk:
        hosts.start("a", members, backup_directory=disk, **OFTEN | {"backup_keep": 100})
        wait_for_problem(hosts["a"], Code.BACKUP_FAILED, "No space left")
        hosts.stop()
        hosts.start("a", members, backup_directory=disk, **OFTEN)
        next_backups(hosts["a"], 2)
        hosts.stop()
    hosts.start("a", members, backup_directory=disk, **OFTEN)
    wait_for_problem(hosts["a"], Code.BACKUP_FAILED, "no volume is mounted")
    assert not files(disk)


@pytest.mark.slow_variants
@pytest.mark.parametrize("module", [gzip, bz2, lzma])
def test_a_compressed_backup_is_verified_and_restored(hosts, saved, module):
    hosts.start("a", addresses("a")).add("kept")
    hosts["a"].backup(saved)
    content = module.compress(saved.read_bytes())
    for damaged in content[:-9], content[:30] + bytes(20) + content[50:]:
        saved.write_bytes(damaged)
        with pytest.raises(DataDamaged), open_backup(saved):
            pass
    saved.write_bytes(content)
    assert hosts.start("b", addresses("b"), restore=saved).all() == ["kept"]


def test_the_part_that_a_crash_has_left_is_removed(tmp_path, saved):
    data = tmp_path / "data"
    data.mkdir()
    path = series.BackupSeries(saved, "10.0.0.1:7001", data, 0).begin(0)
    path.with_name(f"{path.name}.x1y2.part").touch()
    restarted = series.BackupSeries(saved, "10.0.0.1:7001", data, 0)
    assert restarted.latest() is None
    restarted.begin(0)
    assert not files(saved)


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"backup_directory": None, "backup_keep": 3}, "need backup_directory="),
        ({"backup_keep": 0}, "at least 1"),
        ({"backup_interval_s": float("nan")}, "seconds above 0"),
        ({"backup_interval_s": "1h"}, "seconds above 0"),
        ({"backup_directory": "a/saved"}, "lost with the data directory"),
    ],
)
def test_wrong_arguments_are_refused(options, words, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ConfigError, match=words):
        Replica("a", addresses("a"), "a", **{"backup_directory": "saved", **options})


@pytest.mark.parametrize("size", [31, 1000])
async def test_a_stream_gets_the_checksum_only_if_it_is_correct(hosts, size):
    hosts.start("a", addresses("a")).add("first")
    info = await hosts["a"].backup.aio(whole := io.BytesIO())
    content = whole.getvalue()

    async def blocks(data, error=None):
        for start in range(0, len(data), size):
            yield data[start : start + size]
        if error:
            raise error

    assert await save_backup(copy := io.BytesIO(), blocks(content)) == info
    assert file.BackupReader(copy, "the copy").info == info
    with pytest.raises(DataDamaged):
        await save_backup(copy := io.BytesIO(), blocks(content[:-1]))
    assert len(copy.getvalue()) < len(content) - file.CHECKSUM_BYTES
    with pytest.raises(StorageError, match="discard the output"):
        await save_backup(io.BytesIO(), blocks(content[:100], ReadFailed("the member has gone")))


@pytest.mark.slow
def test_the_flags_of_serve_and_a_backup_to_a_pipe(tmp_path, saved):
    flags = f"--backup-dir={saved}", "--backup-interval=0.1s", "--backup-keep=1"
    with Served(tmp_path, *flags, size=1) as served, SyncClient(served.endpoints) as client:
        proxy(client, Notes, timeout_s=WAIT_S).add("first")
        wait_until_sync(lambda: files(saved, "*.backup"), WAIT_S)
        first = files(saved, "*.backup")
        wait_until_sync(lambda: first.isdisjoint(files(saved)), WAIT_S)

        command = [sys.executable, "-m", "consensus.cli", "backup", "save", "-", "--timeout=60"]
        command.append(f"--endpoints={served.endpoints[0]}")
        piped = subprocess.run(command, capture_output=True, timeout=100, check=True)
        assert file.BackupReader(io.BytesIO(piped.stdout), "the output").info.index
        assert piped.stderr.startswith(b"saved - (index")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as unread:
            unread.stdout.close()
            (line,) = unread.stderr.read().splitlines()
        assert b"Broken pipe" in line and unread.returncode == 1
    refused = raftyard("serve", "statemachines:Counter", flags[0], "--backup-interval=hourly")
    assert "is not a time such as" in refused.stderr


def test_a_member_that_joins_slowly_has_no_failed_backup(hosts, saved, monkeypatch):
    async def join_late(*arguments):
        monkeypatch.setattr(backups, "READ_TIMEOUT_S", 0)  # an attempt would fail at once
        await asyncio.sleep(3 * backups.POLL_S)
        monkeypatch.setattr(backups, "READ_TIMEOUT_S", WAIT_S)
        await join(*arguments)

    join, at = joining.join, addresses("ab")
    monkeypatch.setattr(joining, "join", join_late)
    hosts.start("a", {"a": at["a"]})
    hosts.start("b", {"b": at["b"]}, join=at["a"], backup_directory=saved)
    first_backup(hosts["b"])
    assert status(hosts["b"]).failures == 0
