"""The calls of the etcd v3 API that the client uses.

Only ``repeatable`` calls, for which a second call has no further effect, may be sent to a second
endpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, Generic, TypeVar

import attrs
from google.protobuf.message import Message

from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import health_pb2 as health

Request = TypeVar("Request", bound=Message)
Response = TypeVar("Response", bound=Message)


@attrs.frozen(slots=True)
class Rpc(Generic[Request, Response]):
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


RANGE: Final = Rpc("/etcdserverpb.KV/Range", pb.RangeRequest, pb.RangeResponse, repeatable=True)
PUT: Final = Rpc("/etcdserverpb.KV/Put", pb.PutRequest, pb.PutResponse)
DELETE_RANGE: Final = Rpc(
    "/etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest, pb.DeleteRangeResponse
)
TXN: Final = Rpc("/etcdserverpb.KV/Txn", pb.TxnRequest, pb.TxnResponse)
COMPACT: Final = Rpc("/etcdserverpb.KV/Compact", pb.CompactionRequest, pb.CompactionResponse)

WATCH: Final = Rpc(
    "/etcdserverpb.Watch/Watch", pb.WatchRequest, pb.WatchResponse, repeatable=True, streaming=True
)

LEASE_GRANT: Final = Rpc(
    "/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest, pb.LeaseGrantResponse
)
LEASE_REVOKE: Final = Rpc(
    "/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest, pb.LeaseRevokeResponse
)
LEASE_KEEP_ALIVE: Final = Rpc(
    "/etcdserverpb.Lease/LeaseKeepAlive",
    pb.LeaseKeepAliveRequest,
    pb.LeaseKeepAliveResponse,
    repeatable=True,
    streaming=True,
)
LEASE_TIME_TO_LIVE: Final = Rpc(
    "/etcdserverpb.Lease/LeaseTimeToLive",
    pb.LeaseTimeToLiveRequest,
    pb.LeaseTimeToLiveResponse,
    repeatable=True,
)
LEASE_LEASES: Final = Rpc(
    "/etcdserverpb.Lease/LeaseLeases",
    pb.LeaseLeasesRequest,
    pb.LeaseLeasesResponse,
    repeatable=True,
)

MEMBER_LIST: Final = Rpc(
    "/etcdserverpb.Cluster/MemberList",
    pb.MemberListRequest,
    pb.MemberListResponse,
    repeatable=True,
)

MEMBER_ADD: Final = Rpc(
    "/etcdserverpb.Cluster/MemberAdd", pb.MemberAddRequest, pb.MemberAddResponse
)
MEMBER_REMOVE: Final = Rpc(
    "/etcdserverpb.Cluster/MemberRemove", pb.MemberRemoveRequest, pb.MemberRemoveResponse
)
MEMBER_UPDATE: Final = Rpc(
    "/etcdserverpb.Cluster/MemberUpdate", pb.MemberUpdateRequest, pb.MemberUpdateResponse
)
MEMBER_PROMOTE: Final = Rpc(
    "/etcdserverpb.Cluster/MemberPromote", pb.MemberPromoteRequest, pb.MemberPromoteResponse
)
MOVE_LEADER: Final = Rpc(
    "/etcdserverpb.Maintenance/MoveLeader", pb.MoveLeaderRequest, pb.MoveLeaderResponse
)

ALARM: Final = Rpc(
    "/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest, pb.AlarmResponse, repeatable=True
)
STATUS: Final = Rpc(
    "/etcdserverpb.Maintenance/Status", pb.StatusRequest, pb.StatusResponse, repeatable=True
)
DEFRAGMENT: Final = Rpc(
    "/etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest, pb.DefragmentResponse
)
HASH_KV: Final = Rpc(
    "/etcdserverpb.Maintenance/HashKV", pb.HashKVRequest, pb.HashKVResponse, repeatable=True
)
SNAPSHOT: Final = Rpc(
    "/etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest, pb.SnapshotResponse, repeatable=True
)

AUTHENTICATE: Final = Rpc(
    "/etcdserverpb.Auth/Authenticate",
    pb.AuthenticateRequest,
    pb.AuthenticateResponse,
    repeatable=True,
)
AUTH_ENABLE: Final = Rpc(
    "/etcdserverpb.Auth/AuthEnable", pb.AuthEnableRequest, pb.AuthEnableResponse
)
AUTH_DISABLE: Final = Rpc(
    "/etcdserverpb.Auth/AuthDisable", pb.AuthDisableRequest, pb.AuthDisableResponse
)
AUTH_STATUS: Final = Rpc(
    "/etcdserverpb.Auth/AuthStatus", pb.AuthStatusRequest, pb.AuthStatusResponse, repeatable=True
)
USER_ADD: Final = Rpc("/etcdserverpb.Auth/UserAdd", pb.AuthUserAddRequest, pb.AuthUserAddResponse)
USER_GET: Final = Rpc(
    "/etcdserverpb.Auth/UserGet", pb.AuthUserGetRequest, pb.AuthUserGetResponse, repeatable=True
)
USER_LIST: Final = Rpc(
    "/etcdserverpb.Auth/UserList", pb.AuthUserListRequest, pb.AuthUserListResponse, repeatable=True
)
USER_DELETE: Final = Rpc(
    "/etcdserverpb.Auth/UserDelete", pb.AuthUserDeleteRequest, pb.AuthUserDeleteResponse
)
USER_CHANGE_PASSWORD: Final = Rpc(
    "/etcdserverpb.Auth/UserChangePassword",
    pb.AuthUserChangePasswordRequest,
    pb.AuthUserChangePasswordResponse,
)
USER_GRANT_ROLE: Final = Rpc(
    "/etcdserverpb.Auth/UserGrantRole", pb.AuthUserGrantRoleRequest, pb.AuthUserGrantRoleResponse
)
USER_REVOKE_ROLE: Final = Rpc(
    "/etcdserverpb.Auth/UserRevokeRole", pb.AuthUserRevokeRoleRequest, pb.AuthUserRevokeRoleResponse
)
ROLE_ADD: Final = Rpc("/etcdserverpb.Auth/RoleAdd", pb.AuthRoleAddRequest, pb.AuthRoleAddResponse)
ROLE_GET: Final = Rpc(
    "/etcdserverpb.Auth/RoleGet", pb.AuthRoleGetRequest, pb.AuthRoleGetResponse, repeatable=True
)
ROLE_LIST: Final = Rpc(
    "/etcdserverpb.Auth/RoleList", pb.AuthRoleListRequest, pb.AuthRoleListResponse, repeatable=True
)
ROLE_DELETE: Final = Rpc(
    "/etcdserverpb.Auth/RoleDelete", pb.AuthRoleDeleteRequest, pb.AuthRoleDeleteResponse
)
ROLE_GRANT_PERMISSION: Final = Rpc(
    "/etcdserverpb.Auth/RoleGrantPermission",
    pb.AuthRoleGrantPermissionRequest,
    pb.AuthRoleGrantPermissionResponse,
)
ROLE_REVOKE_PERMISSION: Final = Rpc(
    "/etcdserverpb.Auth/RoleRevokePermission",
    pb.AuthRoleRevokePermissionRequest,
    pb.AuthRoleRevokePermissionResponse,
)
HEALTH: Final = Rpc(
    "/grpc.health.v1.Health/Check",
    health.HealthCheckRequest,
    health.HealthCheckResponse,
    repeatable=True,
)
