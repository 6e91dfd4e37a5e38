"""The calls of the etcd v3 API that the client uses.

Only ``repeatable`` calls, for which a second call has no further effect, may be sent to a second
endpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import attrs
from google.protobuf.message import Message

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import health_pb2 as health


@attrs.frozen(slots=True)
class Rpc[Request: Message, Response: Message]:
    """A call of the API. ``streaming`` calls are bidirectional."""

    path: str
    request: type[Request]
    response: type[Response]
    repeatable: bool = False
    streaming: bool = False

    @property
    def stub_args(self) -> tuple[str, Callable[[Request], bytes], Callable[[bytes], Response]]:
        """Path, serializer and deserializer, for the methods of a gRPC channel."""
        return self.path, self.request.SerializeToString, self.response.FromString


def _rpc[Request: Message, Response: Message](
    request: type[Request], response: type[Response], repeatable: bool = False
) -> Rpc[Request, Response]:
    """Look up the call with these messages in the protobuf descriptors."""
    (method,) = (
        method
        for service in pb.DESCRIPTOR.services_by_name.values()
        for method in service.methods
        if method.output_type is response.DESCRIPTOR
    )
    path = f"/{method.containing_service.full_name}/{method.name}"
    return Rpc(path, request, response, repeatable, method.client_streaming)


RANGE: Final = _rpc(pb.RangeRequest, pb.RangeResponse, repeatable=True)
RANGE_STREAM: Final = _rpc(pb.RangeRequest, pb.RangeStreamResponse, repeatable=True)
PUT: Final = _rpc(pb.PutRequest, pb.PutResponse)
DELETE_RANGE: Final = _rpc(pb.DeleteRangeRequest, pb.DeleteRangeResponse)
TXN: Final = _rpc(pb.TxnRequest, pb.TxnResponse)
COMPACT: Final = _rpc(pb.CompactionRequest, pb.CompactionResponse)

WATCH: Final = _rpc(pb.WatchRequest, pb.WatchResponse, repeatable=True)

LEASE_GRANT: Final = _rpc(pb.LeaseGrantRequest, pb.LeaseGrantResponse)
LEASE_REVOKE: Final = _rpc(pb.LeaseRevokeRequest, pb.LeaseRevokeResponse)
LEASE_KEEP_ALIVE: Final = _rpc(pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse, repeatable=True)
LEASE_TIME_TO_LIVE: Final = _rpc(
    pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse, repeatable=True
)
LEASE_LEASES: Final = _rpc(pb.LeaseLeasesRequest, pb.LeaseLeasesResponse, repeatable=True)

MEMBER_LIST: Final = _rpc(pb.MemberListRequest, pb.MemberListResponse, repeatable=True)

MEMBER_ADD: Final = _rpc(pb.MemberAddRequest, pb.MemberAddResponse)
MEMBER_REMOVE: Final = _rpc(pb.MemberRemoveRequest, pb.MemberRemoveResponse)
MEMBER_UPDATE: Final = _rpc(pb.MemberUpdateRequest, pb.MemberUpdateResponse)
MEMBER_PROMOTE: Final = _rpc(pb.MemberPromoteRequest, pb.MemberPromoteResponse)
MOVE_LEADER: Final = _rpc(pb.MoveLeaderRequest, pb.MoveLeaderResponse)

ALARM: Final = _rpc(pb.AlarmRequest, pb.AlarmResponse, repeatable=True)
STATUS: Final = _rpc(pb.StatusRequest, pb.StatusResponse, repeatable=True)
DEFRAGMENT: Final = _rpc(pb.DefragmentRequest, pb.DefragmentResponse)
DOWNGRADE: Final = _rpc(pb.DowngradeRequest, pb.DowngradeResponse)
HASH_KV: Final = _rpc(pb.HashKVRequest, pb.HashKVResponse, repeatable=True)
SNAPSHOT: Final = _rpc(pb.SnapshotRequest, pb.SnapshotResponse, repeatable=True)

AUTHENTICATE: Final = _rpc(pb.AuthenticateRequest, pb.AuthenticateResponse, repeatable=True)
AUTH_ENABLE: Final = _rpc(pb.AuthEnableRequest, pb.AuthEnableResponse)
AUTH_DISABLE: Final = _rpc(pb.AuthDisableRequest, pb.AuthDisableResponse)
AUTH_STATUS: Final = _rpc(pb.AuthStatusRequest, pb.AuthStatusResponse, repeatable=True)
USER_ADD: Final = _rpc(pb.AuthUserAddRequest, pb.AuthUserAddResponse)
USER_GET: Final = _rpc(pb.AuthUserGetRequest, pb.AuthUserGetResponse, repeatable=True)
USER_LIST: Final = _rpc(pb.AuthUserListRequest, pb.AuthUserListResponse, repeatable=True)
USER_DELETE: Final = _rpc(pb.AuthUserDeleteRequest, pb.AuthUserDeleteResponse)
USER_CHANGE_PASSWORD: Final = _rpc(
    pb.AuthUserChangePasswordRequest, pb.AuthUserChangePasswordResponse
)
USER_GRANT_ROLE: Final = _rpc(pb.AuthUserGrantRoleRequest, pb.AuthUserGrantRoleResponse)
USER_REVOKE_ROLE: Final = _rpc(pb.AuthUserRevokeRoleRequest, pb.AuthUserRevokeRoleResponse)
ROLE_ADD: Final = _rpc(pb.AuthRoleAddRequest, pb.AuthRoleAddResponse)
ROLE_GET: Final = _rpc(pb.AuthRoleGetRequest, pb.AuthRoleGetResponse, repeatable=True)
ROLE_LIST: Final = _rpc(pb.AuthRoleListRequest, pb.AuthRoleListResponse, repeatable=True)
ROLE_DELETE: Final = _rpc(pb.AuthRoleDeleteRequest, pb.AuthRoleDeleteResponse)
ROLE_GRANT_PERMISSION: Final = _rpc(
    pb.AuthRoleGrantPermissionRequest, pb.AuthRoleGrantPermissionResponse
)
ROLE_REVOKE_PERMISSION: Final = _rpc(
    pb.AuthRoleRevokePermissionRequest, pb.AuthRoleRevokePermissionResponse
)
HEALTH: Final = Rpc(
    "/grpc.health.v1.Health/Check",
    health.HealthCheckRequest,
    health.HealthCheckResponse,
    repeatable=True,
)
