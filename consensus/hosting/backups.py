"""Produces the backups of a member, and saves them at an interval."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import re
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from consensus.backup.file import encode_backup, storage_errors
from consensus.backup.saving import STALL_S, on_disk, save_backup, stalled, unless_stalled
from consensus.backup.series import BackupSeries, inside_data_directory, need_for_space
from consensus.backup.stored_state import BackupSource, backup_source, copy_source
from consensus.errors import ConfigError, ReadFailed, StorageError
from consensus.hosting.uploads import Uploads
from consensus.member.node import Node
from consensus.problems import Code, Problem
from consensus.report import BackupReport
from consensus.runtime.clock import Clock, SystemClock
from consensus.runtime.concurrency.tasks import cancel_and_wait
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.logerrors import has_passed_program, loggable_summary
from consensus.runtime.logs import get_logger
from consensus.runtime.timeouts import READ_TIMEOUT_S
from consensus.statemachine import releasing

log = get_logger(__name__)

BLOCK_BYTES: Final = 512 * 1024

INTERVAL_S: Final = 3600.0
KEEP: Final = 24

POLL_S: Final = 0.1
RETRY_S: Final = 1.0
RETRY_S_MAX: Final = 300.0
"""The pause after a failure, which doubles with each further one. It is at most the interval."""

_IN_ROLLOUT: Final = "this member is in a rollout, and its other problems say what it waits for"

_NOT_A_PATH: Final = re.compile(r"[^/]+:[/~]|[^/]+@[^/]+:|[~$]")
"""The beginning of a URL, of a target of scp, or of a word that a shell has not expanded."""


async def backup_blocks(
    node: Node, source_of: Callable[[Node], Awaitable[BackupSource]] = backup_source
) -> AsyncGenerator[bytes]:
    """Yield a backup of what ``source_of`` returns. The node applies commands meanwhile."""
    source = await source_of(node)
    with releasing(source.snapshot):
        if source.missing:
            raise ReadFailed(
                f"this member's program lacks the stored machine {source.missing[0]!r}. Save the "
                "backup from a member with the group's program"
            )
        async with contextlib.aclosing(encode_blocks(source)) as blocks:
            async for block in blocks:
                yield block


async def encode_blocks(source: BackupSource) -> AsyncGenerator[bytes]:
    """Yield the content of a backup file, and let the event loop run meanwhile."""
    block = bytearray()
    for chunk in encode_backup(source.info, source.snapshot.chunks()):
        block += chunk
        if len(block) >= BLOCK_BYTES:
            yield bytes(block)
            block.clear()
        await asyncio.sleep(0)
    yield bytes(block)


async def _scheduled_blocks(node: Node) -> AsyncGenerator[bytes]:
    """Like ``backup_blocks``, but without the messages of the program's own errors."""
    try:
        async with contextlib.aclosing(backup_blocks(node)) as blocks:
            async for block in blocks:
                yield block
    except (OSError, StorageError, ReadFailed) as error:
        if isinstance(error, ReadFailed) and not has_passed_program(error):
            raise
        raise StorageError(f"cannot read the state: {loggable_summary(error)}") from None


async def _checked(
    blocks: AsyncGenerator[bytes], check_space: Callable[[int], None], directory: Path
) -> AsyncGenerator[bytes]:
    """Yield each block after ``check_space`` has accepted the size that the file then has."""
    size = 0
    async with contextlib.aclosing(blocks):
        async for block in blocks:
            size += len(block)
            await unless_stalled(in_thread(check_space, size), directory)
            yield block


def copy_blocks(node: Node, directory: Path) -> AsyncGenerator[bytes]:
    """Like ``backup_blocks``, for a file in the data directory. A full disk halts the member."""

    def check_space(size: int) -> None:
        if need := need_for_space(directory, size):
            raise StorageError(f"the disk is full, and the member {need}")

    return _checked(backup_blocks(node, copy_source), check_space, directory)


class _Saved(NamedTuple):
    path: Path
    began_s: float
    """On the monotonic clock."""


class BackupSchedule:
    """Saves a backup whenever the latest one is ``interval_s`` old, and keeps ``keep`` of them.

    The wall clock only names the files, and gives the age of the latest backup after a restart.
    """

    def __init__(
        self,
        directory: Path,
        interval_s: float,
        keep: int,
        clock: Clock | None = None,
        upload_url: str | None = None,
    ) -> None:
        self._uploads = Uploads(upload_url, keep) if upload_url else None
        self._directory = directory.absolute()
        self._interval_s = interval_s
        self._keep = keep
        self._clock = clock or SystemClock()
        self._series: BackupSeries | None = None
        self._latest: _Saved | None = None
        self._due_s = math.inf
        self._failure = ""
        self._failures = 0

    def status(self) -> BackupReport:
        """Return the settings and the latest backup."""
        latest = self._latest
        return BackupReport(
            directory=str(self._directory),
            interval_s=self._interval_s,
            path=str(latest.path) if latest else "",
            age_s=time.monotonic() - latest.began_s if latest else None,
            failures=self._failures + (self._uploads.failures if self._uploads else 0),
            uploaded_ms=self._uploads.uploaded_ms if self._uploads else None,
        )

    def problems(self) -> list[Problem]:
        """Return warnings about the last attempt, an overdue backup and uploads."""
        found = []
        if self._failure:
            found.append(Problem(Code.BACKUP_FAILED, f"a scheduled backup failed: {self._failure}"))
        if time.monotonic() - self._due_s > self.status().grace_s:
            latest = f"the latest is {self._latest.path.name}" if self._latest else "there is none"
            text = f"a scheduled backup into {self._directory} is overdue: {latest}"
            found.append(Problem(Code.BACKUP_OVERDUE, text))
        if self._uploads:
            found += self._uploads.problems(self.status().grace_s)
        return found

    async def run(
        self,
        node: Node,
        wait_ready: Callable[[float], Awaitable[None]],
        is_catching_up: Callable[[], bool] = lambda: False,
    ) -> None:
        """Save backups of a started node until the task is cancelled. No failure ends it.

        Args:
            wait_ready: returns when the node has applied all acknowledged commands.
            is_catching_up: whether it joins or is rebuilt. A backup waits for the end of that.
        """
        series = self._series or await self._open(node)
        uploading = [asyncio.create_task(self._uploads.run())] if self._uploads else []
        try:
            await self._save_when_due(node, series, wait_ready, is_catching_up)
        finally:
            await cancel_and_wait(*uploading)

    async def _save_when_due(
        self,
        node: Node,
        series: BackupSeries,
        wait_ready: Callable[[float], Awaitable[None]],
        is_catching_up: Callable[[], bool],
    ) -> None:
        retry_s, pause_s = -math.inf, RETRY_S
        while True:
            await asyncio.sleep(max(self._due_s, retry_s) - time.monotonic())
            while is_catching_up():  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
            try:
                await wait_ready(node.engine.scaled_timeout_s(READ_TIMEOUT_S))
                await self._save(node, series)
            except Exception as error:  # a ``StorageError`` of a task would halt the member
                # The problem of a rollout can quote a migration's error, and a read repeats it.
                is_in_rollout = isinstance(error, ReadFailed) and node.group.rollout.preparation
                self._record_failure(ReadFailed(_IN_ROLLOUT) if is_in_rollout else error)
                retry_s = time.monotonic() + min(pause_s, self._interval_s)
                pause_s = min(2 * pause_s, RETRY_S_MAX)
            else:
                pause_s, self._failure = RETRY_S, ""

    async def _open(self, node: Node) -> BackupSeries:
        """Continue the series of earlier starts, so that restarts displace no backups."""
        engine = node.engine
        self._due_s = time.monotonic()
        series = await in_thread(
            BackupSeries, self._directory, engine.node_id, engine.data_directory, engine.forced_term
        )
        with self._reporting_stall():
            latest = await in_thread(series.latest)
        self._failure = ""
        if latest:
            age_s = (self._clock.now_ms() - latest.began_ms) / 1000
            if age_s >= 0:  # otherwise the clock was set back, and the age is unknown
                self._set_latest(self._directory / latest.name, time.monotonic() - age_s)
        self._series = series
        return series

    async def _save(self, node: Node, series: BackupSeries) -> None:
        began_s = time.monotonic()
        with storage_errors(f"cannot write into {self._directory}"):
            with self._reporting_stall():
                path = await on_disk(series.begin, self._clock.now_ms())
                # A lowered ``keep`` makes room on a full volume. The deletion below reports errors.
                with contextlib.suppress(OSError):
                    await on_disk(series.prune, self._keep + 1)
            blocks = _checked(_scheduled_blocks(node), series.check_space, self._directory)
            info = await save_backup(path, blocks)
        self._set_latest(path, began_s)
        log.info("saved a backup", path=str(path), index=info.index)
        with (
            storage_errors(f"cannot delete an old backup in {self._directory}"),
            self._reporting_stall(),
        ):
            await on_disk(series.prune, self._keep)

    @contextlib.contextmanager
    def _reporting_stall(self) -> Iterator[None]:
        """Report a volume that hangs, and keep waiting: each new attempt would block a thread."""
        loop = asyncio.get_running_loop()
        timer = loop.call_later(STALL_S, self._record_failure, stalled(self._directory))
        try:
            yield
        finally:
            timer.cancel()

    def _set_latest(self, path: Path, began_s: float) -> None:
        self._latest = _Saved(path, began_s)
        self._due_s = began_s + self._interval_s
        if self._uploads:
            self._uploads.add(path)

    def _record_failure(self, error: Exception) -> None:
        self._failures += 1
        # The messages of other errors may quote the state, which a problem and the log must not.
        if isinstance(error, StorageError | ReadFailed):
            self._failure = str(error)
            log.warning("a scheduled backup failed", reason=self._failure)
        else:
            self._failure = f"{type(error).__name__}; `raftyard backup save` shows the reason"
            log.warning("a scheduled backup failed", exc_info=error)


def create_schedule(
    directory: Path | str | None,
    interval_s: float | None,
    keep: int | None,
    data_directory: Path,
    clock: Clock | None = None,
    *,
    upload_url: str | None = None,
) -> BackupSchedule | None:
    """Return the schedule that a member's arguments ask for; raise ``ConfigError`` if wrong."""
    if not directory:
        if interval_s is not None or keep is not None or upload_url:
            raise ConfigError("scheduled backups need backup_directory= (--backup-dir)")
        return None
    interval_s = INTERVAL_S if interval_s is None else interval_s
    keep = KEEP if keep is None else keep
    if not isinstance(interval_s, int | float) or not 0 < interval_s < math.inf:
        raise ConfigError(f"the backup interval is {interval_s!r}; it must be seconds above 0")
    if not isinstance(keep, int) or keep < 1:
        raise ConfigError(f"the number of backups to keep is {keep!r}; it must be at least 1")
    directory = Path(os.path.expanduser(directory))
    if _NOT_A_PATH.match(str(directory)):
        raise ConfigError(
            "backup_directory= (--backup-dir) looks like a URL, a remote host or an unexpanded "
            "variable. Pass an absolute local path. To copy the backups to a bucket, add "
            "backup_upload= (--backup-upload)"
        )
    # The start must not wait for another volume, so the series checks all other paths later.
    looks_inside = directory.absolute().is_relative_to(data_directory.absolute())
    if looks_inside and directory.resolve().is_relative_to(data_directory.resolve()):
        raise ConfigError(inside_data_directory(directory.absolute()))
    return BackupSchedule(directory, interval_s, keep, clock, upload_url)
