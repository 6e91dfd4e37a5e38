"""The data directory of a member: next to its ``journalFile``, or a temporary one."""

from __future__ import annotations

import contextlib
import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from consensus.engines.native.startup.bootstrap import LOG_FILES, directory_identity
from consensus.errors import StorageError
from consensus.storage.directory import DataDirectory
from consensus.storage.durable import lock_file, replace_text, sync_directory, unlock_file
from consensus.syncobj.config import SyncObjConf
from consensus.syncobj.errors import SyncObjException

CLUSTER: Final = "syncobj"
MEMBER: Final = "any address"
"""The member in a directory's identity: PySyncObj's files can be used at another address."""

_JOINING: Final = "joining"
_TEMPORARY_PREFIX: Final = "raftyard-syncobj-"


def directory_for(file: str | os.PathLike[str]) -> Path:
    """Return the directory that replaces a journal or a dump."""
    return Path(f"{os.fspath(file)}.raft").absolute()


class MemberDirectory:
    """A locked data directory.

    Raises:
        SyncObjException: there are files of PySyncObj that were not converted.
        StorageError, OSError: the directory cannot be used.
    """

    def __init__(self, conf: SyncObjConf) -> None:
        files = [Path(file) for file in (conf.journalFile, conf.fullDumpFile) if file]
        self.durable = bool(files)
        with contextlib.ExitStack() as resources:
            self.path = _durable_directory(files) if files else _temporary_directory(resources)
            self.data = DataDirectory(
                self.path, directory_identity(CLUSTER, MEMBER), data=LOG_FILES
            )
            resources.callback(self.data.close)
            if not self.data.has_log:
                replace_text(self.path / _JOINING, "This member does not vote yet.\n")
            self._resources = resources.pop_all()

    @property
    def joining(self) -> bool:
        """Whether the member began without data and has not caught up since."""
        return (self.path / _JOINING).exists()

    def set_joined(self) -> None:
        (self.path / _JOINING).unlink()
        sync_directory(self.path)

    def close(self) -> None:
        """Unlock the directory, and remove it if it is temporary."""
        self._resources.close()


def _durable_directory(files: list[Path]) -> Path:
    for file in files:
        if directory_for(file).exists():
            return directory_for(file)
    for file in files:
        if file.is_file() and file.stat().st_size:
            raise SyncObjException(
                f"{file} has data, and {directory_for(files[0])} does not exist. Stop all members "
                "and run `python -m consensus.syncobj.convert`, or remove the file to start this "
                "member without data"
            )
    path = directory_for(files[0])
    missing = [directory for directory in (path, *path.parents) if not directory.exists()]
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    for directory in missing:
        sync_directory(directory.parent)
    return path


def _temporary_directory(resources: contextlib.ExitStack) -> Path:
    """Create a directory, and remove those that killed processes have left.

    ``DataDirectory`` locks it before it creates a file. That also keeps systemd-tmpfiles from
    cleaning it.
    """
    prefix = f"{_TEMPORARY_PREFIX}{os.getuid()}-"
    for other in Path(tempfile.gettempdir()).glob(f"{prefix}*"):
        with contextlib.suppress(OSError, StorageError), contextlib.ExitStack() as held:
            if any(other.iterdir()):  # an empty one may not be locked yet
                held.callback(unlock_file, lock_file(other / "lock", subject="", advice=""))
                shutil.rmtree(other)
    path = Path(tempfile.mkdtemp(prefix=prefix))
    resources.callback(shutil.rmtree, path, ignore_errors=True)
    return path
