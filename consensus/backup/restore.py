"""Creates the data directory of a member of a new group from a backup."""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Final

from consensus.backup.file import BackupInfo, BackupReader, open_backup, storage_errors
from consensus.backup.objects.location import name_of
from consensus.engines.native.membership.limits import check_founders
from consensus.engines.native.startup.bootstrap import (
    DIGEST_DIGITS,
    LOG_FILES,
    BootstrapState,
    write_data_directory,
)
from consensus.engines.native.startup.identity import may_not_found_reason
from consensus.errors import ConfigError, StorageError
from consensus.machines.state.machine_record import FILE_NAME
from consensus.member.durable import MACHINES_DIRECTORY
from consensus.raft.configuration import Configuration
from consensus.raft.messages import SnapshotMeta
from consensus.runtime.logs import get_logger
from consensus.runtime.system.files import replace_file
from consensus.settings import Members, MemberSettings, data_directory, named_members
from consensus.storage.directory import IDENTITY, RESTORED_ORIGIN, RESTORING, stored_group
from consensus.storage.durable import (
    lock_file,
    make_directory,
    replace_text,
    sync_directory,
    unlock_file,
)
from consensus.storage.host_record import HostRecord
from consensus.storage.snapshots import StoredMeta

log = get_logger(__name__)

_PARTS: Final = ("snap", "wal", FILE_NAME, "host.json", IDENTITY)
"""What a restore moves into the directory. The identity comes last and completes it."""


def restore_once(settings: MemberSettings) -> None:
    """Restore ``settings.restore``, unless the directory was restored at an earlier start."""
    if settings.restore is None:
        return
    stored = stored_group(settings.directory)
    if stored and stored.is_restored:
        log.warning(
            "restore is ignored: the directory was restored before, and keeps its data",
            directory=str(settings.directory),
        )
    elif not stored and _has_own_log(settings.directory):
        return  # the engine reports the damaged identity. A restore would lose later commands
    elif not stored and not settings.options.get("bootstrap", True):
        raise ConfigError(may_not_found_reason(settings.directory))
    else:
        info = _restore(settings.restore, settings)
        log.info("restored a backup", path=name_of(settings.restore), created=info.created)


def _has_own_log(directory: Path) -> bool:
    with storage_errors(f"cannot restore into {directory}"):
        return any(directory.glob(LOG_FILES)) and not (directory / RESTORING).exists()


def restore_backup(
    path: Path | str,
    name: str,
    members: Members = (),
    directory: Path | str | None = None,
    *,
    cluster: str | None = None,
) -> BackupInfo:
    """Create the data directory for one member of a new group from a backup.

    If the call is interrupted, run it again.

    Args:
        path: the backup's path or URL. Restore every member from the same backup.
        name, members, directory: as for the ``Replica`` that will use the directory.
        cluster: the name of the new group. Defaults to the name stored in the backup.

    Raises:
        StorageError: the backup is damaged, or the directory already contains data. Nothing was
            changed.
    """
    name, members = named_members(name, members)
    directory = data_directory(name, directory)
    options = {"cluster": cluster}
    return _restore(
        Path(path), MemberSettings(name=name, members=members, directory=directory, options=options)
    )


def _restore(path: Path, settings: MemberSettings) -> BackupInfo:
    directory = settings.directory
    with open_backup(path) as backup, storage_errors(f"cannot restore into {directory}"):
        cluster = settings.options.get("cluster") or backup.info.cluster or "raftyard"
        check_founders(cluster, settings.members, {})
        make_directory(directory)
        lock = lock_file(directory / "lock", subject=str(directory), advice="stop it first")
        try:
            # Inside the directory, which may be a mount point that cannot be renamed.
            staging = directory / RESTORING
            clear_directory(directory)
            _write(backup, staging, cluster, settings)
            for name in _PARTS:
                if (staging / name).exists():
                    replace_file(staging / name, directory / name)
                    sync_directory(directory)
            shutil.rmtree(staging)
            sync_directory(directory.parent)
        finally:
            unlock_file(lock)
        return backup.info


def clear_directory(directory: Path) -> None:
    """Refuse a locked directory with data, and remove what an interrupted restore has left."""
    staging = directory / RESTORING
    found = [directory / name for name in _PARTS if (directory / name).exists()]
    has_state = (directory / MACHINES_DIRECTORY).exists()
    if has_state or directory / IDENTITY in found or (found and not staging.exists()):
        raise StorageError(
            f"{directory} has the data of a member, which a new one must not replace: move the "
            "directory away, or use another one"
        )
    for path in (*found, staging):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def _write(backup: BackupReader, directory: Path, cluster: str, settings: MemberSettings) -> None:
    info = backup.info
    # Indexes, terms and the clock continue: fencing tokens and positions of events depend on them.
    term = max(1, info.term)
    configuration = Configuration.initial(settings.members, settings.options.get("contexts"))
    meta = StoredMeta(SnapshotMeta(1, term, configuration), max(1, info.index), info.clock_ms)
    # Members with another backup or other founders refuse each other.
    founders = ", ".join(sorted(settings.members))
    digest = backup.checksum.hex()[:DIGEST_DIGITS]
    origin = f"{RESTORED_ORIGIN}{digest} for {founders}"
    state = BootstrapState((meta, backup.chunks()), term=term, new_group=True, origin=origin)
    write_data_directory(directory, cluster, settings.name, state)
    if info.machine is not None:
        replace_text(directory / FILE_NAME, json.dumps(info.machine, indent=1))
    # force_new_cluster may have stayed in the program. It must not split the new group.
    HostRecord(dict(settings.members), forced=True).write(directory)
