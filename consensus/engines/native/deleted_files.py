"""Notices that another program deletes a running member's files, such as a clean-up of old files.

The member itself deletes snapshots and log segments, so it watches other files: those that are
written when the directory is created, and are therefore the first that such a program deletes. It
creates ``identity.json`` and an empty ``snap`` again, because it would halt or not start without
them. Other files may be gone too, so it warns until its next startup.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path
from typing import Final

from consensus.engines.native.startup.bootstrap import LOG_FILES
from consensus.errors import StorageError
from consensus.problems import Code, Problem
from consensus.runtime.concurrency.steps import wait_step
from consensus.runtime.logs import get_logger
from consensus.runtime.space import CHECK_INTERVAL_S
from consensus.runtime.system.file_errors import directory_errors
from consensus.runtime.system.files import file_names, matching_files
from consensus.storage.directory import IDENTITY, DataDirectory
from consensus.storage.durable import make_directory
from consensus.storage.jobs import DiskThread

log = get_logger(__name__)

_OLDEST_FILES: Final = frozenset({"host.json", "machine.json"})
"""Not every kind of member has them, but no member deletes them."""


class DeletedFiles:
    """Watches the directory of a member that has a log.

    Attributes:
        problem: the warning, once a file has been deleted.
    """

    def __init__(self, data: DataDirectory, directory: Path) -> None:
        self._data = data
        self._directory = directory
        with directory_errors(directory):
            self._original = directory.stat()
            self._oldest = _OLDEST_FILES.intersection(file_names(directory))
        self.problem: Problem | None = None

    async def run(self, thread: DiskThread) -> None:
        """Check periodically, until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_S)
            await wait_step(thread.submit(self.check))

    def check(self) -> None:
        """Create what is missing. It blocks, and leaves errors of the disk to the next write."""
        with contextlib.suppress(OSError, StorageError):
            has_identity = bool(matching_files(self._data.path, IDENTITY))
            names = [path.name for path in matching_files(self._directory, "*")]
            # In an emptied or another directory, the identity would belong to no data. This comes
            # after the listings, because the directory can be emptied at any time.
            if not self._has_log():
                self._warn("the log")
                return
            if not has_identity:
                self._warn(IDENTITY)
                self._data.rewrite_identity()
            if "snap" not in names:
                self._warn("the folder snap")
                make_directory(self._directory / "snap")
            self._oldest |= _OLDEST_FILES.intersection(names)
            if deleted := self._oldest.difference(names):
                self._warn(min(deleted))

    def _has_log(self) -> bool:
        """Only the system's word that a file does not exist counts, and no other error."""
        segments = self._directory / LOG_FILES
        if not matching_files(segments.parent, segments.name):
            return False
        return os.path.samestat(self._directory.stat(), self._original)

    def _warn(self, name: str) -> None:
        if self.problem is None:
            text = f"another program has deleted {name} in {self._directory}"
            self.problem = Problem(Code.FILES_DELETED, text)
            log.warning(text, remedy=self.problem.remedy)
