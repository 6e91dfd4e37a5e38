"""The cluster version, and the Downgrade call, which lowers it to the previous minor version.

The target version is replicated as the attributes of the member ID 0, which no member has. A new
kind of command would stop the older release to which the cluster is about to return.
"""

from __future__ import annotations

import re
from typing import Final

from consensus.runtime.logs import get_logger
from consensus.types import Consistency
from kvstore import errors
from kvstore.errors import Code, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command, MemberAttributes
from kvstore.rpc.context import ServerContext
from kvstore.version import CLUSTER_VERSION, PREVIOUS_CLUSTER_VERSION

log = get_logger(__name__)

TARGET_ID: Final = 0
VERSION: Final = re.compile(r"(\d{1,18})\.(\d{1,18})(\.\d+([-+][-+.0-9A-Za-z]*)?)?", re.ASCII)
UNKNOWN_ACTION: Final = Status(Code.UNKNOWN, "etcdserver: unknown method")


def downgrade_info(context: ServerContext) -> pb.DowngradeInfo:
    """Return whether a downgrade is enabled, and its target version."""
    rows = context.machine.store.members()
    target = next((row.name for row in rows if row.id == TARGET_ID), "")
    return pb.DowngradeInfo(enabled=bool(target), targetVersion=target)


def cluster_version(context: ServerContext) -> str:
    """Return the target of the downgrade, or else the lowest version of a member."""
    if target := downgrade_info(context).targetVersion:
        return target
    return min({CLUSTER_VERSION, *_member_versions(context)}, key=_parse)


async def end_completed_downgrade(context: ServerContext, timeout_s: float) -> None:
    """End the downgrade if all members have reached its target.

    A cluster that was downgraded to release 0.1.0 still has the target in its data, because that
    release ignores downgrades. The member's store must be up to date, and it must not have
    published its own version yet.
    """
    info = downgrade_info(context)
    if info.enabled and _member_versions(context) <= {info.targetVersion}:
        await context.node.propose(_set_target("").SerializeToString(), timeout_s)
        log.info("ended a completed downgrade", target_version=info.targetVersion)


async def downgrade(context: ServerContext, request: pb.DowngradeRequest) -> pb.DowngradeResponse:
    """Validate, enable or cancel a downgrade. As in etcd, canceling none is not an error."""
    if request.action not in pb.DowngradeRequest.DowngradeAction.values():
        raise EtcdError(UNKNOWN_ACTION)
    await context.wait_readable(Consistency.LINEARIZABLE)
    version = cluster_version(context).rpartition(".")[0]
    cancel = request.action == pb.DowngradeRequest.CANCEL
    target = "" if cancel else _checked_target(context, request.version)
    if request.action != pb.DowngradeRequest.VALIDATE:
        await context.replicate(_set_target(target), None)
    return pb.DowngradeResponse(header=context.header(), version=version)


def _set_target(version: str) -> Command:
    return Command(member_attributes=MemberAttributes(id=TARGET_ID, name=version))


def _member_versions(context: ServerContext) -> set[str]:
    """Return the versions with which the current members were last started."""
    members, rows = context.members(), context.machine.store.members()
    return {row.cluster_version or PREVIOUS_CLUSTER_VERSION for row in rows if row.id in members}


def _checked_target(context: ServerContext, version: str) -> str:
    target = _parse(version)
    if downgrade_info(context).enabled:
        raise EtcdError(errors.DOWNGRADE_IN_PROCESS)
    if target != _parse(PREVIOUS_CLUSTER_VERSION):
        raise EtcdError(errors.INVALID_DOWNGRADE_TARGET_VERSION)
    return PREVIOUS_CLUSTER_VERSION


def _parse(version: str) -> tuple[int, int]:
    """Return the major and the minor version."""
    match = VERSION.fullmatch(version)
    if match is None:
        raise EtcdError(errors.WRONG_DOWNGRADE_VERSION_FORMAT)
    return int(match[1]), int(match[2])
