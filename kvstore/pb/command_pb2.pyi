from kvstore.pb import authpb_pb2 as _authpb_pb2
from kvstore.pb import etcdserverpb_pb2 as _etcdserverpb_pb2
from google.protobuf.internal import containers as _containers
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from collections.abc import Iterable as _Iterable, Mapping as _Mapping
from typing import ClassVar as _ClassVar, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Command(_message.Message):
    __slots__ = ("put", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke", "lease_expire", "alarm", "member_attributes", "auth_enable", "auth_disable", "authenticate", "user_add", "user_delete", "user_change_password", "user_grant_role", "user_revoke_role", "role_add", "role_delete", "role_grant_permission", "role_revoke_permission", "caller")
    PUT_FIELD_NUMBER: _ClassVar[int]
    DELETE_RANGE_FIELD_NUMBER: _ClassVar[int]
    TXN_FIELD_NUMBER: _ClassVar[int]
    COMPACTION_FIELD_NUMBER: _ClassVar[int]
    LEASE_GRANT_FIELD_NUMBER: _ClassVar[int]
    LEASE_REVOKE_FIELD_NUMBER: _ClassVar[int]
    LEASE_EXPIRE_FIELD_NUMBER: _ClassVar[int]
    ALARM_FIELD_NUMBER: _ClassVar[int]
    MEMBER_ATTRIBUTES_FIELD_NUMBER: _ClassVar[int]
    AUTH_ENABLE_FIELD_NUMBER: _ClassVar[int]
    AUTH_DISABLE_FIELD_NUMBER: _ClassVar[int]
    AUTHENTICATE_FIELD_NUMBER: _ClassVar[int]
    USER_ADD_FIELD_NUMBER: _ClassVar[int]
    USER_DELETE_FIELD_NUMBER: _ClassVar[int]
    USER_CHANGE_PASSWORD_FIELD_NUMBER: _ClassVar[int]
    USER_GRANT_ROLE_FIELD_NUMBER: _ClassVar[int]
    USER_REVOKE_ROLE_FIELD_NUMBER: _ClassVar[int]
    ROLE_ADD_FIELD_NUMBER: _ClassVar[int]
    ROLE_DELETE_FIELD_NUMBER: _ClassVar[int]
    ROLE_GRANT_PERMISSION_FIELD_NUMBER: _ClassVar[int]
    ROLE_REVOKE_PERMISSION_FIELD_NUMBER: _ClassVar[int]
    CALLER_FIELD_NUMBER: _ClassVar[int]
    put: _etcdserverpb_pb2.PutRequest
    delete_range: _etcdserverpb_pb2.DeleteRangeRequest
    txn: _etcdserverpb_pb2.TxnRequest
    compaction: _etcdserverpb_pb2.CompactionRequest
    lease_grant: _etcdserverpb_pb2.LeaseGrantRequest
    lease_revoke: _etcdserverpb_pb2.LeaseRevokeRequest
    lease_expire: LeaseExpire
    alarm: _etcdserverpb_pb2.AlarmRequest
    member_attributes: MemberAttributes
    auth_enable: _etcdserverpb_pb2.AuthEnableRequest
    auth_disable: _etcdserverpb_pb2.AuthDisableRequest
    authenticate: Authenticate
    user_add: _etcdserverpb_pb2.AuthUserAddRequest
    user_delete: _etcdserverpb_pb2.AuthUserDeleteRequest
    user_change_password: _etcdserverpb_pb2.AuthUserChangePasswordRequest
    user_grant_role: _etcdserverpb_pb2.AuthUserGrantRoleRequest
    user_revoke_role: _etcdserverpb_pb2.AuthUserRevokeRoleRequest
    role_add: _etcdserverpb_pb2.AuthRoleAddRequest
    role_delete: _etcdserverpb_pb2.AuthRoleDeleteRequest
    role_grant_permission: _etcdserverpb_pb2.AuthRoleGrantPermissionRequest
    role_revoke_permission: _etcdserverpb_pb2.AuthRoleRevokePermissionRequest
    caller: Caller
    def __init__(self, put: _Optional[_Union[_etcdserverpb_pb2.PutRequest, _Mapping]] = ..., delete_range: _Optional[_Union[_etcdserverpb_pb2.DeleteRangeRequest, _Mapping]] = ..., txn: _Optional[_Union[_etcdserverpb_pb2.TxnRequest, _Mapping]] = ..., compaction: _Optional[_Union[_etcdserverpb_pb2.CompactionRequest, _Mapping]] = ..., lease_grant: _Optional[_Union[_etcdserverpb_pb2.LeaseGrantRequest, _Mapping]] = ..., lease_revoke: _Optional[_Union[_etcdserverpb_pb2.LeaseRevokeRequest, _Mapping]] = ..., lease_expire: _Optional[_Union[LeaseExpire, _Mapping]] = ..., alarm: _Optional[_Union[_etcdserverpb_pb2.AlarmRequest, _Mapping]] = ..., member_attributes: _Optional[_Union[MemberAttributes, _Mapping]] = ..., auth_enable: _Optional[_Union[_etcdserverpb_pb2.AuthEnableRequest, _Mapping]] = ..., auth_disable: _Optional[_Union[_etcdserverpb_pb2.AuthDisableRequest, _Mapping]] = ..., authenticate: _Optional[_Union[Authenticate, _Mapping]] = ..., user_add: _Optional[_Union[_etcdserverpb_pb2.AuthUserAddRequest, _Mapping]] = ..., user_delete: _Optional[_Union[_etcdserverpb_pb2.AuthUserDeleteRequest, _Mapping]] = ..., user_change_password: _Optional[_Union[_etcdserverpb_pb2.AuthUserChangePasswordRequest, _Mapping]] = ..., user_grant_role: _Optional[_Union[_etcdserverpb_pb2.AuthUserGrantRoleRequest, _Mapping]] = ..., user_revoke_role: _Optional[_Union[_etcdserverpb_pb2.AuthUserRevokeRoleRequest, _Mapping]] = ..., role_add: _Optional[_Union[_etcdserverpb_pb2.AuthRoleAddRequest, _Mapping]] = ..., role_delete: _Optional[_Union[_etcdserverpb_pb2.AuthRoleDeleteRequest, _Mapping]] = ..., role_grant_permission: _Optional[_Union[_etcdserverpb_pb2.AuthRoleGrantPermissionRequest, _Mapping]] = ..., role_revoke_permission: _Optional[_Union[_etcdserverpb_pb2.AuthRoleRevokePermissionRequest, _Mapping]] = ..., caller: _Optional[_Union[Caller, _Mapping]] = ...) -> None: ...

class Caller(_message.Message):
    __slots__ = ("user", "auth_revision", "member")
    USER_FIELD_NUMBER: _ClassVar[int]
    AUTH_REVISION_FIELD_NUMBER: _ClassVar[int]
    MEMBER_FIELD_NUMBER: _ClassVar[int]
    user: str
    auth_revision: int
    member: bool
    def __init__(self, user: _Optional[str] = ..., auth_revision: _Optional[int] = ..., member: _Optional[bool] = ...) -> None: ...

class Authenticate(_message.Message):
    __slots__ = ("name", "secret", "auth_revision")
    NAME_FIELD_NUMBER: _ClassVar[int]
    SECRET_FIELD_NUMBER: _ClassVar[int]
    AUTH_REVISION_FIELD_NUMBER: _ClassVar[int]
    name: str
    secret: str
    auth_revision: int
    def __init__(self, name: _Optional[str] = ..., secret: _Optional[str] = ..., auth_revision: _Optional[int] = ...) -> None: ...

class UserRecord(_message.Message):
    __slots__ = ("user", "since")
    USER_FIELD_NUMBER: _ClassVar[int]
    SINCE_FIELD_NUMBER: _ClassVar[int]
    user: _authpb_pb2.User
    since: int
    def __init__(self, user: _Optional[_Union[_authpb_pb2.User, _Mapping]] = ..., since: _Optional[int] = ...) -> None: ...

class AuthState(_message.Message):
    __slots__ = ("enabled", "revision", "records")
    ENABLED_FIELD_NUMBER: _ClassVar[int]
    REVISION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    enabled: bool
    revision: int
    records: int
    def __init__(self, enabled: _Optional[bool] = ..., revision: _Optional[int] = ..., records: _Optional[int] = ...) -> None: ...

class LeaseExpire(_message.Message):
    __slots__ = ("ids", "term")
    IDS_FIELD_NUMBER: _ClassVar[int]
    TERM_FIELD_NUMBER: _ClassVar[int]
    ids: _containers.RepeatedScalarFieldContainer[int]
    term: int
    def __init__(self, ids: _Optional[_Iterable[int]] = ..., term: _Optional[int] = ...) -> None: ...

class MemberAttributes(_message.Message):
    __slots__ = ("id", "name", "client_urls", "cluster_version")
    ID_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    CLIENT_URLS_FIELD_NUMBER: _ClassVar[int]
    CLUSTER_VERSION_FIELD_NUMBER: _ClassVar[int]
    id: int
    name: str
    client_urls: _containers.RepeatedScalarFieldContainer[str]
    cluster_version: str
    def __init__(self, id: _Optional[int] = ..., name: _Optional[str] = ..., client_urls: _Optional[_Iterable[str]] = ..., cluster_version: _Optional[str] = ...) -> None: ...

class LeaderRequest(_message.Message):
    __slots__ = ("keep_alive", "lease_remaining", "more_keep_alives")
    KEEP_ALIVE_FIELD_NUMBER: _ClassVar[int]
    LEASE_REMAINING_FIELD_NUMBER: _ClassVar[int]
    MORE_KEEP_ALIVES_FIELD_NUMBER: _ClassVar[int]
    keep_alive: _etcdserverpb_pb2.LeaseKeepAliveRequest
    lease_remaining: LeaseRemaining
    more_keep_alives: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, keep_alive: _Optional[_Union[_etcdserverpb_pb2.LeaseKeepAliveRequest, _Mapping]] = ..., lease_remaining: _Optional[_Union[LeaseRemaining, _Mapping]] = ..., more_keep_alives: _Optional[_Iterable[int]] = ...) -> None: ...

class LeaseRemaining(_message.Message):
    __slots__ = ("id",)
    ID_FIELD_NUMBER: _ClassVar[int]
    id: int
    def __init__(self, id: _Optional[int] = ...) -> None: ...

class LeaderResponse(_message.Message):
    __slots__ = ("found", "remaining_ms", "granted_ttl_s", "more_ttls_s")
    FOUND_FIELD_NUMBER: _ClassVar[int]
    REMAINING_MS_FIELD_NUMBER: _ClassVar[int]
    GRANTED_TTL_S_FIELD_NUMBER: _ClassVar[int]
    MORE_TTLS_S_FIELD_NUMBER: _ClassVar[int]
    found: bool
    remaining_ms: int
    granted_ttl_s: int
    more_ttls_s: _containers.RepeatedScalarFieldContainer[int]
    def __init__(self, found: _Optional[bool] = ..., remaining_ms: _Optional[int] = ..., granted_ttl_s: _Optional[int] = ..., more_ttls_s: _Optional[_Iterable[int]] = ...) -> None: ...
