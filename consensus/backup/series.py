"""The backup files that one member has saved by its schedule, and their deletion.

The member lists each file in ``backups.json`` in its data directory *before* it creates the file,
and deletes only files of that list. So other members may share the directory of the backups, a
crash leaves no file behind that nobody deletes, and the order of the files depends on no clock. A
restore or a new founding begins with another data directory, and so with an empty list.

All methods block.
"""

from __future__ import annotations

import contextlib
import datetime
import glob
import json
import os
import re
import secrets
import shutil
from pathlib import Path
from typing import Final, NamedTuple

from consensus.errors import StorageError
from consensus.runtime.logs import get_logger
from consensus.storage.directory import stored_identity
from consensus.storage.durable import make_directory, replace_text
from consensus.storage.wal import SEGMENT_BYTES

log = get_logger(__name__)

FILE_NAME: Final = "backups.json"
NAME_CHARS_MAX: Final = 50
MISSING_MAX: Final = 400
"""The list keeps so many files that somebody else has removed: the oldest and the newest."""

RESERVED_BYTES: Final = 2 * SEGMENT_BYTES
"""The space for its log that a backup leaves to a member on the same disk."""


def inside_data_directory(directory: Path) -> str:
    """Return why a directory cannot take the backups."""
    return (
        f"the backups in {directory} would be lost with the data directory: use a directory "
        "outside of it, if possible on another disk"
    )


def need_for_space(data_directory: Path, size: int) -> str:
    """Return why a backup on the member's disk must not grow beyond ``size``, or "".

    The member needs space for its log, and for a snapshot, which is as large as a backup.
    """
    free = shutil.disk_usage(data_directory).free
    return f"needs the remaining {free >> 20} MiB" if free < RESERVED_BYTES + size else ""


class SavedFile(NamedTuple):
    """A file of a series, and the wall clock at its beginning."""

    name: str
    began_ms: int


class BackupSeries:
    """The files of one member in ``directory``, the oldest first.

    Args:
        data_directory: the member's; None if it keeps its data in memory.
        forced_term: see ``Engine.forced_term``. A forced new cluster begins a new series.
    """

    def __init__(
        self, directory: Path, member: str, data_directory: Path | None, forced_term: int
    ) -> None:
        self._directory = directory
        self._member = member
        self._data_directory = data_directory
        self._files: list[SavedFile] = []
        self._mount_point = Path("/")
        """Of the volume that has the files."""
        if data_directory is None:
            return
        identity = stored_identity(data_directory)
        self._owner = {
            "directory": str(directory),
            "member": member,
            "directory_id": identity.directory_id if identity else "",
            "forced_term": forced_term,
        }
        try:
            stored = json.loads((data_directory / FILE_NAME).read_bytes())
            if stored["owner"] == self._owner:
                self._files = [SavedFile(Path(name).name, int(at)) for name, at in stored["files"]]
                self._mount_point = Path(stored.get("mount_point", "/"))
        except FileNotFoundError:
            pass
        except (OSError, ValueError, KeyError, TypeError) as error:
            log.warning(f"ignored {FILE_NAME}: earlier backups are not deleted", error=repr(error))

    def latest(self) -> SavedFile | None:
        """Return the latest file that exists."""
        with contextlib.suppress(OSError):  # the next backup reports it
            return next(filter(self._exists, reversed(self._files)), None)
        return None

    def begin(self, now_ms: int) -> Path:
        """Remove what failed attempts have left, and return the path of the next file."""
        self._prepare_directory()
        missing = [file for file in self._files if not self._exists(file)]
        for file in missing[-1:]:
            for part in self._directory.glob(f"{glob.escape(file.name)}.*.part"):
                part.unlink()
        # A missing file can return with its volume. The oldest are from before the volume's loss.
        forgotten = set(missing[MISSING_MAX // 2 : -MISSING_MAX // 2])
        remembered = [file for file in self._files if file not in forgotten]
        member = re.sub(r"[^\w.-]", "_", self._member)[:NAME_CHARS_MAX]
        now = datetime.datetime.fromtimestamp(now_ms // 1000, datetime.UTC)
        name = f"{now:%Y%m%dT%H%M%SZ}-{member}-{secrets.token_hex(4)}.backup"
        self._files = [*remembered, SavedFile(name, now_ms)]
        if self._data_directory is not None:
            record = {
                "owner": self._owner,
                "files": self._files,
                "mount_point": str(self._mount_point),
            }
            replace_text(self._data_directory / FILE_NAME, json.dumps(record, indent=1))
        return self._directory / name

    def _prepare_directory(self) -> None:
        """Create the directory for the first file; raise ``StorageError`` if its volume is gone.

        Missing files alone prove nothing, because an operator may move each backup elsewhere. After
        an error the list is unchanged, so the files are pruned when their volume is back.
        """
        directory = self._directory.resolve()
        if self._data_directory and directory.is_relative_to(self._data_directory.resolve()):
            raise StorageError(inside_data_directory(self._directory))
        mount_point = next(filter(os.path.ismount, (directory, *directory.parents)))
        if mount_point in self._mount_point.parents and self.latest() is None:
            raise StorageError(
                f"no volume is mounted at {self._mount_point} any more. Mount it, or restart the "
                "member with another directory for backups"
            )
        if self._files and not directory.exists():
            raise StorageError(
                f"{self._directory} is gone, with all earlier backups. Mount its volume, or create "
                "the directory again"
            )
        make_directory(self._directory)
        self._mount_point = mount_point
        # No cache answers this call. So a volume that hangs holds up the attempt here, before the
        # member takes a snapshot.
        with contextlib.suppress(OSError):
            shutil.disk_usage(directory)

    def check_space(self, size: int) -> None:
        """Raise ``StorageError`` if a backup that has reached ``size`` endangers the member."""
        data = self._data_directory
        if data is None or data.stat().st_dev != self._directory.stat().st_dev:
            return
        if need := need_for_space(data, size):
            raise StorageError(
                f"{self._directory} is on the disk of the member's data, which {need}. Make room, "
                "or use another disk"
            )

    def prune(self, keep: int) -> None:
        """Delete all but the latest ``keep`` files. The file of ``begin`` counts as one."""
        present = [*filter(self._exists, self._files[:-1]), *self._files[-1:]]
        for file in present[:-keep]:
            (self._directory / file.name).unlink(missing_ok=True)
            self._files.remove(file)

    def _exists(self, file: SavedFile) -> bool:
        """Return whether a file is complete: it gets its name only after its verification."""
        try:
            (self._directory / file.name).stat()
        except FileNotFoundError:
            return False
        return True
