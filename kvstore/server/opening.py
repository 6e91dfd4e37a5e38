"""Opens the store of a member at its start, and handles a damaged one.

A damaged store is renamed, never overwritten or removed, and the engine rebuilds an empty one from
the other members. If a fatal error ended the previous process (``kvstore.server.previous_run``),
the whole store is checked first. A store that the system cannot read stays in place.
"""

from __future__ import annotations

import asyncio
import math
from pathlib import Path
from typing import Final

from consensus.engine import Fault
from consensus.errors import DataDamaged, StorageError
from consensus.runtime.logs import get_logger
from consensus.runtime.system.file_errors import check_readable, directory_errors
from consensus.storage.files import RealFileSystem, rename_damaged
from kvstore.apply.machine import DATABASE_NAME, KVStateMachine
from kvstore.mvcc.backend import map_size_bytes
from kvstore.mvcc.snapshot import remove_database
from kvstore.server.config import ServerConfig
from kvstore.server.datadir import has_met_peers, read_distrust
from kvstore.server.engines import engine_capabilities
from kvstore.server.previous_run import CHECKING, SERVING, PreviousRun

log = get_logger(__name__)

_RESTORE: Final = (
    "No other member has its data: check the disk, and restore a snapshot into another --data-dir. "
    "That loses all later writes"
)
_RESTORE_ALL: Final = (
    "This engine repairs no store: stop the clients, save a snapshot from an intact member, and "
    "restore it for all members"
)


async def open_machine(
    config: ServerConfig, directory: Path, previous: PreviousRun | None
) -> KVStateMachine:
    """Open the store in ``directory``; that of the engine is beside it."""
    reason = read_distrust(directory.with_name("engine"))
    if reason and (directory / DATABASE_NAME).exists():
        # The previous process found damage while it served; the engine will rebuild the store.
        _keep_damaged(directory, reason)
    if previous is None or not previous.fatal_error:
        if previous is not None:
            previous.record(SERVING)
        return _open_or_replace(config, directory)
    log.error(
        "a fatal error ended the previous process, as an unreadable disk or a damaged store can "
        "cause: the store is checked before it serves",
        cause=previous.fatal_error,
        while_checking=previous.was_checking,
    )
    check_readable(directory / DATABASE_NAME)  # a read error also ends the process with SIGBUS
    previous.record(CHECKING)
    if previous.was_checking:
        machine = _replace(
            config,
            directory,
            f"{directory / DATABASE_NAME} cannot be read: a check of it ended the previous process "
            f"({previous.fatal_error}).",
        )
    else:
        machine = _open_or_replace(config, directory)
    try:
        for _ in machine.scrub_steps():
            await asyncio.sleep(0)
    except DataDamaged as damage:
        machine.close_without_commit()
        machine = _replace(config, directory, str(damage))
    except BaseException:
        machine.close_without_commit()
        raise
    previous.record(SERVING)
    return machine


def _open_or_replace(config: ServerConfig, directory: Path) -> KVStateMachine:
    try:
        return _open(config, directory)
    except DataDamaged as damage:
        return _replace(config, directory, str(damage))


def _open(config: ServerConfig, directory: Path) -> KVStateMachine:
    with directory_errors(config.data_dir):
        return KVStateMachine(
            directory,
            quota_bytes=_possible_quota(config.quota_bytes),
            min_lease_ttl_s=math.ceil(1.5 * config.election_timeout_ms / 1000),
        )


def _possible_quota(quota_bytes: int) -> int:
    """Lower a quota so that the alarm is raised while deletions and compaction still have room."""
    largest = map_size_bytes() * 3 // 4
    if quota_bytes > largest:
        log.warning(
            "--quota-backend-bytes is lowered: the database cannot exceed 64 GiB, or a quarter of "
            "the address space that `ulimit -v` allows",
            requested=quota_bytes,
            quota=largest,
        )
    return min(quota_bytes, largest)


def _replace(config: ServerConfig, directory: Path, damage: str) -> KVStateMachine:
    """Rename a damaged store and open an empty one, if another member has the data."""
    # The settings name only the founders. If the peers have left since, the engine notices that.
    is_only_founder = len(config.initial_cluster) == 1 and config.discovery is None
    is_alone = is_only_founder and not has_met_peers(directory.with_name("engine"))
    if is_alone or Fault.DISK_CORRUPTION not in engine_capabilities(config).survives:
        remedy = _RESTORE if is_alone else _RESTORE_ALL
        raise DataDamaged(
            f"{damage.rstrip('.')}. {remedy}. The damaged file is {directory / DATABASE_NAME}"
        )
    _keep_damaged(directory, damage)
    return _open(config, directory)


def _keep_damaged(directory: Path, damage: str) -> None:
    """Rename a damaged store and log its new name."""
    path = directory / DATABASE_NAME
    files = RealFileSystem(directory)
    try:
        kept = rename_damaged(files, DATABASE_NAME)
        remove_database(path)  # its lock file is left
        files.sync_names()
    except OSError as error:
        raise StorageError(
            f"{path} is damaged ({damage.rstrip('.')}) and cannot be renamed: {error.strerror}"
        ) from None
    log.error(
        "the store is rebuilt from the other members; the damaged file is kept until you remove it",
        damage=damage,
        kept=str(directory / kept),
    )
