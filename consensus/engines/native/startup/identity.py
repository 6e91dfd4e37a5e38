"""Decides whether a member may start with its data directory."""

from __future__ import annotations

from pathlib import Path

from consensus.engines.native.config import EngineConfig
from consensus.engines.native.startup.removal import check_not_removed
from consensus.errors import StorageError
from consensus.storage.directory import DataDirectory
from consensus.types import NodeId


def lost_data_reason(node_id: NodeId, peer: NodeId, directory: Path) -> str:
    """Return why a member stops that ``peer`` knows with another directory."""
    return (
        f"{node_id} restarted with a different data directory ({directory}) than {peer} knows. "
        "Start it with its original data, or remove it and join with a new name and an empty "
        f"directory. If {peer} is left over from an abandoned group, stop {peer} and start "
        f"{node_id} once with force_new_cluster (--force-new-cluster)"
    )


def may_not_found_reason(directory: Path) -> str:
    """Return why a member without data and with ``bootstrap=False`` does not start."""
    return (
        f"{directory} has no data, and bootstrap=False (--no-bootstrap) forbids this member to "
        "bootstrap a group. If its data is lost, remove it from the group and let it join under "
        "a new name. To bootstrap or restore a group, start once without that setting"
    )


def check_directory(config: EngineConfig, data: DataDirectory) -> str:
    """Return the id of the data's group; empty if it is unknown.

    Raises:
        StorageError: the data belong to another group, or the member has lost its data.
        Removed: the member has learned of its removal in an earlier run.
    """
    if config.driver.force_new_cluster:
        data.set_replaces_lost("")
    else:
        check_not_removed(config.node_id, config.directory, config.member_directory)
    if peer := data.replaces_lost:
        raise StorageError(lost_data_reason(config.node_id, peer, config.member_directory))
    if not config.may_found and not data.has_log and config.driver.bootstrap.members:
        raise StorageError(may_not_found_reason(config.directory))
    if data.origin is None:
        # Data of release 0.1.0 may belong to any group.
        data.set_origin("" if data.incarnation else config.origin)
    elif data.origin and config.founders and not _lists_own_group(config, data):
        raise StorageError(
            f"data directory {config.directory} is from a group founded by {data.origin}, but the "
            f"configured initial members are {config.founders}. If that group never served, empty "
            "the directory. Otherwise start with the original list, and add members with join= "
            "(--join). If they formed another group, empty their directories, which loses their "
            "writes"
        )
    return data.origin or data.joined_origin


def _lists_own_group(config: EngineConfig, data: DataDirectory) -> bool:
    """Whether the list has the founders, or also later members, as a change of addresses needs."""
    if data.origin == config.founders:
        return True
    later = config.addresses.keys() - str(data.origin).split(", ")
    return bool(later) and later.issubset(data.directory_ids)
