"""Checks that run before the handlers: learners, calls that require a leader, and permissions.

Requests for keys, leases and users are authorized when they are applied or read
(``kvstore.auth.authorizer``). Requests for members and the cluster are authorized here, as in etcd.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import attrs

from kvstore.errors import RPC_NOT_SUPPORTED_FOR_LEARNER, EtcdError
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.rpc.context import ServerContext
from kvstore.rpc.registry import Call, Handler, Kind, Method

MAINTENANCE: Final = "/etcdserverpb.Maintenance/"
CLUSTER: Final = "/etcdserverpb.Cluster/"
SNAPSHOT: Final = MAINTENANCE + "Snapshot"

FOR_ROOT: Final = frozenset(
    {
        SNAPSHOT,
        MAINTENANCE + "Hash",
        MAINTENANCE + "HashKV",
        MAINTENANCE + "Defragment",
        MAINTENANCE + "MoveLeader",
        MAINTENANCE + "Downgrade",
        CLUSTER + "MemberAdd",
        CLUSTER + "MemberRemove",
        CLUSTER + "MemberUpdate",
        CLUSTER + "MemberPromote",
    }
)
"""Methods that require the role root."""
FOR_USERS: Final = frozenset({CLUSTER + "MemberList", MAINTENANCE + "Status"})
"""Methods for every user: clients need them to choose a member."""
LONG_CALLS: Final = frozenset(
    {
        "/etcdserverpb.Watch/Watch",
        "/etcdserverpb.Lease/LeaseKeepAlive",
        "/v3lockpb.Lock/Lock",
        "/v3electionpb.Election/Campaign",
        "/v3electionpb.Election/Observe",
    }
)
"""Methods that are authorized repeatedly, so that their token must not expire before they end."""
AUTHORIZED_LATER: Final = (
    "/etcdserverpb.KV/",
    "/etcdserverpb.Lease/",
    "/etcdserverpb.Auth/",
    MAINTENANCE + "Alarm",
    "/v3lockpb.Lock/",
    "/v3electionpb.Election/",
)
PUBLIC: Final = ("/grpc.health.v1.Health/",)


def intercept(methods: Iterable[Method], context: ServerContext) -> Iterator[Method]:
    """Yield the methods with all checks before their handlers."""
    for method in methods:
        handler = _with_authorization(method, context)
        yield attrs.evolve(method, handler=_with_member_checks(method, handler, context))


def _with_member_checks(method: Method, handler: Handler, context: ServerContext) -> Handler:
    """Refuse calls that a learner cannot serve, or that require a leader while there is none."""

    # Without ``async``, so that they add no coroutine to every call.
    def call_unary(request: Any, call: Call) -> Any:
        if context.is_learner and not _is_served_by_learners(request):
            raise EtcdError(RPC_NOT_SUPPORTED_FOR_LEARNER)
        context.leader.check(call.metadata)
        return handler(request, call)

    def call_stream(stream: Call) -> Any:
        if context.is_learner and method.path != SNAPSHOT:
            raise EtcdError(RPC_NOT_SUPPORTED_FOR_LEARNER)
        context.leader.check(stream.metadata)
        return handler(stream)

    return call_unary if method.kind is Kind.UNARY else call_stream


def _is_served_by_learners(request: Any) -> bool:
    if isinstance(request, pb.RangeRequest):
        return bool(request.serializable)
    return isinstance(request, pb.StatusRequest)


def _with_authorization(method: Method, context: ServerContext) -> Handler:
    if method.path in FOR_ROOT:
        return _with_permission_check(method.handler, context, context.machine.auth.check_root)
    if method.path in FOR_USERS:
        return _with_permission_check(
            method.handler, context, context.machine.auth.check_identified
        )
    if method.path in LONG_CALLS:
        return _with_pinned_token(method.handler, context)
    if method.path.startswith((*AUTHORIZED_LATER, *PUBLIC)):
        return method.handler
    raise ValueError(f"{method.path} is in no table of kvstore.rpc.interceptor")


def _with_permission_check(
    handler: Handler, context: ServerContext, check: Callable[..., Any]
) -> Handler:
    async def call(*arguments: Any) -> Any:
        await context.authenticator.authorize(arguments[-1], check)
        return await handler(*arguments)

    return call


def _with_pinned_token(handler: Handler, context: ServerContext) -> Handler:
    async def call(*arguments: Any) -> Any:
        await context.authenticator.sync_token(arguments[-1])
        with context.authenticator.pin_token(arguments[-1]):
            return await handler(*arguments)

    return call
