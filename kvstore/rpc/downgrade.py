"""The Downgrade call: lowers the cluster version to the previous minor version of etcd's API.

The target version is replicated as the attributes of the member ID 0, which no member has. A new
kind of command would stop the older release to which the cluster is about to return.
"""

from __future__ import annotations

import re
from typing import Final

from consensus.types import Consistency
from kvstore import errors
from kvstore.errors import Code, EtcdError, Status
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command, MemberAttributes
from kvstore.rpc.context import ServerContext
from kvstore.version import CLUSTER_VERSION, PREVIOUS_CLUSTER_VERSION

TARGET_ID: Final = 0
VERSION: Final = re.compile(r"(\d+\.\d+)(\.\d+([-+].+)?)?")
UNKNOWN_ACTION: Final = Status(Code.UNKNOWN, "etcdserver: unknown method")


def downgrade_info(context: ServerContext) -> pb.DowngradeInfo:
    """Return whether a downgrade is enabled, and its target version."""
    rows = context.machine.store.members()
    target = next((row.name for row in rows if row.id == TARGET_ID), "")
    return pb.DowngradeInfo(enabled=bool(target), targetVersion=target)


def cluster_version(context: ServerContext) -> str:
    """Return the version of the cluster, which is also the version of its storage."""
    return downgrade_info(context).targetVersion or CLUSTER_VERSION


async def downgrade(context: ServerContext, request: pb.DowngradeRequest) -> pb.DowngradeResponse:
    """Validate, enable or cancel a downgrade. As in etcd, canceling none is no error."""
    if request.action not in pb.DowngradeRequest.DowngradeAction.values():
        raise EtcdError(UNKNOWN_ACTION)
    await context.wait_readable(Consistency.LINEARIZABLE)
    version = cluster_version(context).rpartition(".")[0]
    cancel = request.action == pb.DowngradeRequest.CANCEL
    target = "" if cancel else _checked_target(context, request.version)
    if request.action != pb.DowngradeRequest.VALIDATE:
        row = MemberAttributes(id=TARGET_ID, name=target)
        await context.replicate(Command(member_attributes=row), None)
    return pb.DowngradeResponse(header=context.header(), version=version)


def _checked_target(context: ServerContext, version: str) -> str:
    match = VERSION.fullmatch(version)
    if match is None:
        raise EtcdError(errors.WRONG_DOWNGRADE_VERSION_FORMAT)
    if downgrade_info(context).enabled:
        raise EtcdError(errors.DOWNGRADE_IN_PROCESS)
    if f"{match[1]}.0" != PREVIOUS_CLUSTER_VERSION:
        raise EtcdError(errors.INVALID_DOWNGRADE_TARGET_VERSION)
    return PREVIOUS_CLUSTER_VERSION
