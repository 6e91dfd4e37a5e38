"""Decides whether a member may start with its data directory."""

from __future__ import annotations

from consensus.engines.native.config import EngineConfig
from consensus.engines.native.membership.directory_ids import lost_data_reason
from consensus.errors import StorageError
from consensus.storage.directory import DataDirectory


def check_directory(config: EngineConfig, data: DataDirectory) -> str:
    """Return the id of the data's group; empty if it is unknown.

    Raises:
        StorageError: the data belong to another group, or the member has lost its data.
    """
    if config.driver.force_new_cluster:
        data.set_replaces_lost("")
    if peer := data.replaces_lost:
        raise StorageError(lost_data_reason(config.node_id, peer, config.directory))
    if not config.may_found and not data.has_log and config.driver.bootstrap.members:
        raise StorageError(
            f"{config.directory} has no data, and bootstrap=False (--no-bootstrap) forbids this "
            "member to found a group. If its data are lost, remove it from the group and let it "
            "join under a new name. To found a new group, leave the setting out for one start"
        )
    if data.origin is None:
        # Data of release 0.1.0 may belong to any group.
        data.set_origin("" if data.incarnation else config.origin)
    elif data.origin and config.founders and data.origin != config.founders:
        raise StorageError(
            f"data directory {config.directory} is from a group founded by {data.origin}, "
            f"but the configured founders are {config.founders}: a new group needs empty "
            "directories. If the old group has grown, list only its founders, or let this "
            "member join the group (--initial-cluster-state existing)"
        )
    return data.origin or ""
