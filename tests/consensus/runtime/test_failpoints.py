"""Failpoints: arming them, their actions, and that every point is visited."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from consensus.errors import ConfigError, StorageError
from consensus.raft.configuration import Configuration
from consensus.raft.messages import EntryKind, LogEntry, SnapshotMeta
from consensus.raft.ready import HardState
from consensus.runtime import failpoints
from consensus.storage.files import RealFileSystem
from consensus.storage.records import SnapshotRecord
from consensus.storage.snapshots import SnapshotStore, StoredMeta
from consensus.storage.wal import WriteAheadLog
from kvstore.embed import EmbeddedCluster

REPOSITORY = Path(__file__).resolve().parents[3]


@pytest.fixture(autouse=True)
def disarmed() -> Iterator[None]:
    yield
    failpoints.arm("")


def test_nothing_happens_at_a_point_that_is_not_armed() -> None:
    failpoints.arm("wal.before_sync=error")
    failpoints.hit("wal.after_sync")


def test_an_error_is_raised_at_one_visit() -> None:
    failpoints.arm("wal.before_sync=error@2")
    failpoints.hit("wal.before_sync")
    with pytest.raises(OSError, match=r"failpoint wal\.before_sync"):
        failpoints.hit("wal.before_sync")
    failpoints.hit("wal.before_sync")


def test_a_plus_includes_later_visits() -> None:
    failpoints.arm(" wal.before_sync=error@2+ , send.before=delay:1")
    failpoints.hit("wal.before_sync")
    for _ in range(3):
        with pytest.raises(OSError, match="failpoint"):
            failpoints.hit("wal.before_sync")


def test_a_delay_blocks_the_process() -> None:
    failpoints.arm("apply.before=delay:50")
    began = time.monotonic()
    failpoints.hit("apply.before")
    assert time.monotonic() - began >= 0.05


def test_a_crash_ends_the_process_at_once(tmp_path: Path) -> None:
    code = (
        "from consensus.runtime import failpoints; failpoints.arm_from_environment();"
        "import atexit; atexit.register(print, 'unwound'); failpoints.hit('apply.after');"
        "print('alive', flush=True); failpoints.hit('apply.after'); print('still')"
    )
    done = subprocess.run(
        [sys.executable, "-c", code],
        env={"RAFTYARD_FAILPOINTS": "apply.after=crash@2", "PYTHONPATH": str(REPOSITORY)},
        capture_output=True,
        text=True,
        timeout=30,
    )
    assert done.returncode == failpoints.EXIT_CODE
    assert done.stdout == "alive\n"
    assert done.stderr == "failpoint apply.after: crash\n"


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("wal.before_sync", "is not POINT=ACTION"),
        ("wal.before_sync=explode", "is not POINT=ACTION"),
        ("wal.before_synk=crash", "there are wal.before_write"),
        ("send.before=error", "only points of wal and snapshot can fail"),
        ("send.before=delay", "only delay has and needs a duration"),
        ("send.before=crash:5", "only delay has and needs a duration"),
        ("send.before=delay:60001", "at most 60000"),
        ("send.before=crash@0", "counted from 1"),
    ],
)
def test_invalid_text_is_refused_and_changes_nothing(text: str, says: str) -> None:
    failpoints.arm("wal.before_sync=error")
    with pytest.raises(ConfigError) as refused:
        failpoints.arm(text)
    assert says in str(refused.value)
    with pytest.raises(OSError, match="failpoint"):
        failpoints.hit("wal.before_sync")


def test_a_disk_error_stops_the_log_for_good(tmp_path: Path) -> None:
    log = WriteAheadLog(RealFileSystem(tmp_path), segment_bytes=64 * 1024)
    log.open()
    entry = LogEntry(1, 1, EntryKind.COMMAND, b"x")
    failpoints.arm("wal.before_sync=error")
    for _ in range(2):
        with pytest.raises(StorageError, match="the node must stop"):
            log.append([entry])
    log.close()


@pytest.mark.slow
def test_every_point_is_visited_somewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    visited: set[str] = set()
    monkeypatch.setattr(failpoints, "hit", visited.add)
    with EmbeddedCluster(2) as cluster:
        cluster.client.put("key", "value")

    files = RealFileSystem(tmp_path)
    meta = StoredMeta(SnapshotMeta(1, 1, Configuration()), command_index=1, clock_ms=0)
    SnapshotStore(files).writer(meta).finish()
    log = WriteAheadLog(files, segment_bytes=64 * 1024)
    log.open()
    log.purge_before(1)
    log.reset(SnapshotRecord(1, 1), HardState(term=1))
    log.close()
    assert visited == set(failpoints.POINTS)
