"""The lossy file system: what survives a crash, and its mount."""

from __future__ import annotations

import errno
import mmap
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from chaos.cluster.lossydisk import LossyDisk, _try_mount, unavailable_reason
from chaos.lossyfs.mounts import is_mounted
from chaos.lossyfs.volatile import SECTOR_BYTES, CrashMode, VolatileDirectory
from consensus.storage.durable import make_directory
from tests.interop import unavailable
from tests.waiting import wait_until_sync


@pytest.fixture
def volatile(tmp_path: Path) -> VolatileDirectory:
    return VolatileDirectory(tmp_path, seed=1)


def create(volatile: VolatileDirectory, path: str, data: bytes = b"", *, sync: bool = False) -> int:
    handle = volatile.create(path, os.O_RDWR | os.O_CREAT, 0o600)
    if data:
        volatile.write(handle, data, 0)
    if sync:
        volatile.sync(handle)
    return handle


def content(volatile: VolatileDirectory) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in volatile.files.iterdir()}


def test_crash_loses_only_unsynced_writes(volatile: VolatileDirectory) -> None:
    handle = create(volatile, "/a", b"synced", sync=True)
    volatile.write(handle, b"XX", 1)
    volatile.write(handle, b"more", 6)
    create(volatile, "/b", b"never")
    assert content(volatile) == {"a": b"sXXcedmore", "b": b"never"}
    assert volatile.crash(CrashMode.LOSE_ALL) == 4
    assert content(volatile) == {"a": b"synced"}
    assert volatile.pending == 0


def test_crash_restores_the_synced_size(volatile: VolatileDirectory) -> None:
    handle = create(volatile, "/a", b"0123456789", sync=True)
    volatile.resize(handle, 4)
    volatile.resize(handle, 6)
    assert content(volatile) == {"a": b"0123\0\0"}
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile) == {"a": b"0123456789"}


def test_crash_after_writing_a_removed_file(volatile: VolatileDirectory) -> None:
    handle = create(volatile, "/a", b"old", sync=True)
    volatile.remove("/a")
    volatile.write(handle, b"new", 0)
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile) == {"a": b"old"}


def rename_over(volatile: VolatileDirectory) -> None:
    create(volatile, "/a", b"old", sync=True)
    create(volatile, "/a.tmp", b"new", sync=True)
    volatile.rename("/a.tmp", "/a")


def test_crash_undoes_a_rename_without_a_directory_sync(volatile: VolatileDirectory) -> None:
    rename_over(volatile)
    assert content(volatile) == {"a": b"new"}
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile) == {"a": b"old", "a.tmp": b"new"}


def test_rename_survives_after_a_directory_sync(volatile: VolatileDirectory) -> None:
    rename_over(volatile)
    volatile.sync_names("/")
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile) == {"a": b"new"}


def test_directory_sync_covers_only_that_directory(volatile: VolatileDirectory) -> None:
    (volatile.files / "d").mkdir()
    create(volatile, "/d/a", b"x", sync=True)
    volatile.remove("/d/a")
    volatile.sync_names("/")
    volatile.crash(CrashMode.LOSE_ALL)
    assert (volatile.files / "d" / "a").read_bytes() == b"x"


@pytest.mark.parametrize("is_synced", [False, True])
def test_a_new_directory_needs_a_sync_of_its_parent(volatile, is_synced):
    volatile.make_directory("/d", 0o700)
    create(volatile, "/d/a", b"x", sync=True)
    volatile.sync_names("/" if is_synced else "/d")
    volatile.crash(CrashMode.LOSE_ALL)
    assert (volatile.files / "d/a").exists() == is_synced


@pytest.mark.parametrize("is_synced", [False, True])
def test_crash_after_a_directory_was_removed_and_created_again(volatile, is_synced):
    (volatile.files / "d").mkdir()
    create(volatile, "/d/a", b"x", sync=True)
    with pytest.raises(OSError, match="not empty"):
        volatile.remove("/d")
    volatile.remove("/d/a")
    volatile.remove("/d")
    volatile.make_directory("/d", 0o700)
    if is_synced:
        volatile.sync_names("/")
    volatile.crash(CrashMode.LOSE_ALL)
    assert os.listdir(volatile.files / "d") == ([] if is_synced else ["a"])


def test_crash_undoes_changes_in_a_renamed_directory(volatile):
    volatile.make_directory("/d", 0o700)
    create(volatile, "/d/a", b"x", sync=True)
    volatile.rename("/d/a", "/d/b")
    volatile.rename("/d", "/e")
    volatile.sync_names("/")
    volatile.crash(CrashMode.LOSE_ALL)
    assert os.listdir(volatile.files / "e") == ["a"]


def test_sync_of_a_new_file_makes_the_earlier_removal_durable(volatile: VolatileDirectory) -> None:
    create(volatile, "/a", b"old", sync=True)
    volatile.remove("/a")
    create(volatile, "/a", b"new", sync=True)
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile) == {"a": b"new"}


def test_later_syncs_do_not_write_what_a_failed_sync_dropped(
    volatile: VolatileDirectory,
) -> None:
    handle = create(volatile, "/a", b"old", sync=True)
    volatile.write(handle, b"new", 0)
    volatile.fail_sync(handle)
    volatile.sync(handle)
    volatile.write(handle, b"+", 3)
    volatile.sync(handle)
    assert content(volatile) == {"a": b"new+"}
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile)["a"][:3] == b"old"


def test_crash_modes_keep_a_prefix_or_any_sectors(tmp_path: Path) -> None:
    shapes: dict[CrashMode, set[bytes]] = {CrashMode.KEEP_PREFIX: set(), CrashMode.KEEP_SOME: set()}
    for mode, found in shapes.items():
        for seed in range(40):
            volatile = VolatileDirectory(tmp_path / f"{mode.value}{seed}", seed)
            handle = create(volatile, "/a", sync=True)
            for number in range(3):
                two_sectors = bytes([number + 1]) * (2 * SECTOR_BYTES)
                volatile.write(handle, two_sectors, 2 * SECTOR_BYTES * number)
            volatile.crash(mode)
            data = content(volatile)["a"]
            found.add(data[::SECTOR_BYTES])
            assert len(data) % SECTOR_BYTES == 0
            os.close(handle)
    prefixes = {b"\1\1\2\2\3\3"[:length] for length in range(7)}
    assert len(shapes[CrashMode.KEEP_PREFIX]) > 3
    assert shapes[CrashMode.KEEP_PREFIX] <= prefixes
    assert not shapes[CrashMode.KEEP_SOME] <= prefixes


def test_the_seed_determines_what_survives(tmp_path: Path) -> None:
    outcomes = []
    for name in ("one", "other"):
        volatile = VolatileDirectory(tmp_path / name, seed=9)
        handle = create(volatile, "/a", sync=True)
        volatile.write(handle, bytes(range(256)) * 16, 0)
        volatile.crash(CrashMode.KEEP_SOME)
        outcomes.append(content(volatile))
        os.close(handle)
    assert outcomes[0] == outcomes[1]


def test_oldest_writes_become_durable_beyond_the_limit(
    volatile: VolatileDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("chaos.lossyfs.volatile.PENDING_BYTES_MAX", 100)
    handle = create(volatile, "/a", sync=True)
    for number in range(5):
        volatile.write(handle, bytes([number + 1]) * 40, 40 * number)
    assert volatile.pending == 2
    volatile.crash(CrashMode.LOSE_ALL)
    assert content(volatile)["a"] == b"".join(bytes([n + 1]) * 40 for n in range(3))


# -- mounted ----------------------------------------------------------------------------------


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[LossyDisk]:
    if unavailable_reason():
        unavailable(unavailable_reason())
    found = LossyDisk("d", tmp_path / "store", tmp_path / "mnt", tmp_path / "log", seed=1)
    found.mount()
    yield found
    found.unmount()
    assert not is_mounted(found.mountpoint)


@pytest.mark.slow
def test_mount_with_relative_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """libfuse changes into the root directory; a run's ``--out`` is often relative."""
    if unavailable_reason():
        unavailable(unavailable_reason())
    monkeypatch.chdir(tmp_path)
    disk = LossyDisk("d", Path("here/store"), Path("here/mnt"), Path("here/log"), seed=1)
    disk.mount()
    try:
        (disk.mountpoint / "a").write_bytes(b"x")
        assert (tmp_path / "here/store/files/a").read_bytes() == b"x"
    finally:
        disk.unmount()
    assert not is_mounted(disk.mountpoint)


def failure_of(call: Callable[[], object]) -> int | None:
    with pytest.raises(OSError) as failed:
        call()
    return failed.value.errno


def test_mounted_files_crashes_and_errors(disk: LossyDisk) -> None:
    path = disk.mountpoint / "wal" / "a"
    make_directory(path.parent)
    handle = os.open(path, os.O_RDWR | os.O_CREAT)
    os.posix_fallocate(handle, 0, 1 << 20)
    os.pwrite(handle, b"synced", 0)
    os.fsync(handle)
    os.pwrite(handle, b"UNSYNC", 0)
    with mmap.mmap(handle, 4096) as mapped:
        assert mapped[:6] == b"UNSYNC"
    assert sorted(os.listdir(path.parent)) == ["a"]
    os.close(handle)
    assert disk.crash(CrashMode.LOSE_ALL) == 1
    assert path.read_bytes()[:6] == b"synced"
    assert path.stat().st_size == 1 << 20

    handle = os.open(path, os.O_WRONLY | os.O_DSYNC)  # as LMDB opens its database
    os.pwrite(handle, b"DSYNCD", 0)
    assert disk.crash(CrashMode.LOSE_ALL) == 0
    assert path.read_bytes()[:6] == b"DSYNCD"

    disk.command(sync_errors=1)
    os.pwrite(handle := os.open(path, os.O_RDWR), b"!", 0)
    assert failure_of(lambda: os.fsync(handle)) == errno.EIO
    os.fsync(handle)
    disk.command(read_errors=20)  # the kernel reads ahead, and again what it could not
    reader = os.open(path, os.O_RDONLY)
    assert failure_of(lambda: os.pread(reader, 10, 500_000)) == errno.EIO
    disk.command(full=True)
    assert failure_of(lambda: os.pwrite(handle, b"x", 0)) == errno.ENOSPC
    assert failure_of((disk.mountpoint / "new").touch) == errno.ENOSPC
    disk.heal()
    os.pwrite(handle, b"x", 0)
    counts = disk.counts()
    assert (counts["sync errors"], counts["refused for space"]) == (1, 2)
    assert counts["read errors"] >= 1
    assert failure_of(lambda: disk.command(unknown=1)) == errno.EINVAL


def test_errors_affect_only_selected_files_and_blocks(disk: LossyDisk) -> None:
    """A block stays unreadable when its file is renamed."""
    for name in ("a", "b"):
        (disk.mountpoint / name).write_bytes(b"x" * 8 * 4096)
    a, b = (os.open(disk.mountpoint / name, os.O_RDWR) for name in ("a", "b"))
    disk.command(errors_in="/b", sync_errors=1)
    os.fsync(a)
    assert failure_of(lambda: os.fsync(b)) == errno.EIO
    disk.command(unreadable=[["/a", 2 * 4096 + 7]])
    os.close(a)
    (disk.mountpoint / "a").rename(disk.mountpoint / "moved")
    moved = os.open(disk.mountpoint / "moved", os.O_RDONLY)
    assert failure_of(lambda: os.pread(moved, 10, 2 * 4096)) == errno.EIO
    assert os.pread(moved, 10, 4096) == os.pread(b, 10, 2 * 4096) == b"x" * 10
    disk.heal()
    assert os.pread(moved, 10, 2 * 4096) == b"x" * 10


@pytest.mark.slow
def test_mount_is_removed_when_the_harness_is_killed(tmp_path: Path) -> None:
    if unavailable_reason():
        unavailable(unavailable_reason())
    mountpoint = tmp_path / "mnt"
    script = (
        "import sys, time; from pathlib import Path; from chaos.cluster.lossydisk import LossyDisk;"
        "here = Path(sys.argv[1]);"
        "LossyDisk('d', here / 'store', here / 'mnt', here / 'log', 1).mount();"
        "print('mounted', flush=True); time.sleep(60)"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script, str(tmp_path)], stdout=subprocess.PIPE
    ) as harness:
        assert harness.stdout is not None
        assert harness.stdout.readline() == b"mounted\n"
        assert is_mounted(mountpoint)
        harness.send_signal(signal.SIGKILL)
        harness.wait()
    wait_until_sync(lambda: not is_mounted(mountpoint), 30.0, "the mount is removed")


def test_unavailable_reason_without_fuse(monkeypatch: pytest.MonkeyPatch) -> None:
    unavailable_reason.cache_clear()
    try:
        monkeypatch.setitem(sys.modules, "mfusepy", None)
        assert unavailable_reason().startswith(
            "mfusepy cannot be loaded (Debian: apt-get install fuse3)"
        )
    finally:
        unavailable_reason.cache_clear()


def test_unavailable_reason_without_permission_to_mount(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "python"
    program.write_text("#!/bin/sh\necho fuse: mount failed: Operation not permitted\nexit 1\n")
    program.chmod(0o755)
    monkeypatch.setattr("chaos.cluster.lossydisk.sys.executable", str(program))
    assert _try_mount() == (
        "a FUSE file system cannot be mounted here: fuse: mount failed: Operation not permitted"
    )
