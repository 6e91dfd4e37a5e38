"""Copies a member's scheduled backups to object storage."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from pathlib import Path
from typing import Final

from consensus.backup.file import storage_errors
from consensus.backup.objects.location import Location
from consensus.errors import StorageError
from consensus.problems import Code, Problem, advised
from consensus.runtime.concurrency.threads import in_thread
from consensus.runtime.logs import get_logger

log = get_logger(__name__)

RETRY_S: Final = 1.0
RETRY_S_MAX: Final = 300.0

_REMEDY: Final = (
    "Check the bucket, and the endpoint and credentials in the member's environment. "
    "The member retries"
)


class Uploads:
    """Uploads saved files, the newest first.

    It runs apart from the schedule, so that a slow store delays no backup, and a retry saves no new
    backup, which would displace an old one. Nothing waits for the thread of a cancelled upload.

    Args:
        keep: how many files the schedule keeps.
    """

    def __init__(self, url: str, keep: int) -> None:
        self._folder = Location.parse(url)
        self._pending: deque[Path] = deque(maxlen=keep)
        self._newest: Path | None = None
        self._behind_since_s = math.inf
        self._added = asyncio.Event()
        self._failure = ""
        self.failures = 0
        self.uploaded_ms = 0

    def add(self, path: Path) -> None:
        """Upload a verified backup."""
        self._pending.append(path)
        self._newest = path
        self._behind_since_s = min(self._behind_since_s, time.monotonic())
        self._added.set()

    def problems(self, grace_s: float) -> list[Problem]:
        """Return a warning if an upload has failed, or files have been waiting for ``grace_s``."""
        text = self._failure
        if not text and time.monotonic() - self._behind_since_s > grace_s:
            text = f"the upload of a backup to {self._folder} is overdue"
        # Not BACKUP_OVERDUE: the alert for that code reads the age of the local file.
        return [advised(Code.BACKUP_FAILED, text, remedy=_REMEDY)] if text else []

    async def run(self) -> None:
        """Upload until the task is cancelled. No failure ends it."""
        self._added = asyncio.Event()  # a restarted member has another event loop
        pause_s = RETRY_S
        while True:
            self._added.clear()
            if not self._pending:
                self._behind_since_s = math.inf
                await self._added.wait()
            elif await self._attempt(self._pending[-1]):
                pause_s = RETRY_S
            else:
                await asyncio.sleep(pause_s)
                pause_s = min(2 * pause_s, RETRY_S_MAX)

    async def _attempt(self, path: Path) -> bool:
        """Return whether the file needs no further attempt."""
        try:
            uploaded_s = await in_thread(self._upload, path, path == self._newest)
        except Exception as error:  # such as a thread that cannot start
            self.failures += 1
            unexpected = f"cannot upload {path.name}: {type(error).__name__}"
            self._failure = str(error) if isinstance(error, StorageError) else unexpected
            log.warning("the upload of a backup failed", reason=self._failure)
            return False
        self._failure = ""
        self.uploaded_ms = max(self.uploaded_ms, int(uploaded_s * 1000))
        if path in self._pending:
            self._pending.remove(path)
        return True

    def _upload(self, path: Path, is_required: bool) -> float:
        """Return the time of the upload, or 0 for an old file that was deleted while it waited."""
        with storage_errors(f"cannot upload {path}"):
            if not is_required and not path.exists():
                return 0
            with path.open("rb") as file:
                return self._folder.upload(file, path.name)
