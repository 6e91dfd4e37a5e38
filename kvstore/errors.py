"""The errors of etcd's API: gRPC status code and message.

Clients compare the messages (Go's clientv3 maps them to errors), so they are exactly those of etcd
3.6 (api/v3rpc/rpctypes).
"""

from __future__ import annotations

import enum
from functools import partial
from typing import Final

import attrs

from consensus.errors import _reduce_exception


class Code(enum.IntEnum):
    """The gRPC status codes."""

    OK = 0
    """The call succeeded. No ``EtcdError`` has this code."""
    CANCELED = 1
    """The call was canceled, or the server ended a watch."""
    UNKNOWN = 2
    """The server failed in a way that has no other code. The message or its log has the cause."""
    INVALID_ARGUMENT = 3
    """The request is malformed or too large, or the user name or password is wrong."""
    DEADLINE_EXCEEDED = 4
    """No answer arrived within the call's timeout. A write may still be applied."""
    NOT_FOUND = 5
    """The lease or member does not exist. Reading a missing key is not an error."""
    ALREADY_EXISTS = 6
    """Not sent by kvstore. A lease, user or role that exists gives ``FAILED_PRECONDITION``."""
    PERMISSION_DENIED = 7
    """The user's roles do not allow the request."""
    RESOURCE_EXHAUSTED = 8
    """A limit is reached: for example, the space quota or the size of a message."""
    FAILED_PRECONDITION = 9
    """The cluster's state does not allow the request: for example, the role does not exist."""
    ABORTED = 10
    """Not sent by kvstore's gRPC services. A false transaction condition is not an error."""
    OUT_OF_RANGE = 11
    """The revision is compacted or does not exist yet, or a lease's TTL is too long."""
    UNIMPLEMENTED = 12
    """The server does not have the method, or does not support an option of the request."""
    INTERNAL = 13
    """A message could not be decoded, or the gRPC stream broke."""
    UNAVAILABLE = 14
    """The member cannot be reached or cannot serve now, for example because it has no leader."""
    DATA_LOSS = 15
    """The cluster rejects the request because the ``CORRUPT`` alarm is active."""
    UNAUTHENTICATED = 16
    """The authentication token is invalid or has expired."""


@attrs.frozen(slots=True)
class Status:
    """The gRPC code and message of a failed call or a rejected command.

    Args:
        code: the kind of error. Many errors share a code.
        message: the text that identifies the error, such as "etcdserver: no leader".
    """

    code: Code
    message: str


class EtcdError(Exception):
    """A call failed with an etcd error status.

    The client and the server's services raise this exception. The state machine's ``apply`` does
    not.
    """

    __reduce_ex__ = _reduce_exception

    def __init__(self, status: Status) -> None:
        super().__init__(status.message)
        self.status = status
        """The code and message of the error."""


_invalid = partial(Status, Code.INVALID_ARGUMENT)
_precondition = partial(Status, Code.FAILED_PRECONDITION)
_exhausted = partial(Status, Code.RESOURCE_EXHAUSTED)
_unavailable = partial(Status, Code.UNAVAILABLE)

EMPTY_KEY: Final = _invalid("etcdserver: key is not provided")
KEY_NOT_FOUND: Final = _invalid("etcdserver: key not found")
VALUE_PROVIDED: Final = _invalid("etcdserver: value is provided")
LEASE_PROVIDED: Final = _invalid("etcdserver: lease is provided")
TOO_MANY_OPS: Final = _invalid("etcdserver: too many operations in txn request")
DUPLICATE_KEY: Final = _invalid("etcdserver: duplicate key given in txn request")
INVALID_SORT_OPTION: Final = _invalid("etcdserver: invalid sort option")
COMPACTED: Final = Status(
    Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision has been compacted"
)
FUTURE_REVISION: Final = Status(
    Code.OUT_OF_RANGE, "etcdserver: mvcc: required revision is a future revision"
)
NO_SPACE: Final = _exhausted("etcdserver: mvcc: database space exceeded")
LEASE_NOT_FOUND: Final = Status(Code.NOT_FOUND, "etcdserver: requested lease not found")
LEASE_EXISTS: Final = _precondition("etcdserver: lease already exists")
LEASE_TTL_TOO_LARGE: Final = Status(Code.OUT_OF_RANGE, "etcdserver: too large lease TTL")
WATCH_CANCELED: Final = Status(Code.CANCELED, "etcdserver: watch canceled")
PEER_URL_EXISTS: Final = _precondition("etcdserver: Peer URLs already exists")
MEMBER_NOT_ENOUGH_STARTED: Final = _precondition(
    "etcdserver: re-configuration failed due to not enough started members"
)
MEMBER_BAD_URLS: Final = _invalid("etcdserver: given member URLs are invalid")
MEMBER_NOT_FOUND: Final = Status(Code.NOT_FOUND, "etcdserver: member not found")
MEMBER_NOT_LEARNER: Final = _precondition("etcdserver: can only promote a learner member")
LEARNER_NOT_READY: Final = _precondition(
    "etcdserver: can only promote a learner member which is in sync with leader"
)
TOO_MANY_LEARNERS: Final = _precondition("etcdserver: too many learner members in cluster")
REQUEST_TOO_LARGE: Final = _invalid("etcdserver: request is too large")
TOO_MANY_REQUESTS: Final = _exhausted("etcdserver: too many requests")
ROOT_USER_NOT_EXIST: Final = _precondition("etcdserver: root user does not exist")
ROOT_ROLE_NOT_EXIST: Final = _precondition("etcdserver: root user does not have root role")
USER_ALREADY_EXIST: Final = _precondition("etcdserver: user name already exists")
USER_EMPTY: Final = _invalid("etcdserver: user name is empty")
USER_NOT_FOUND: Final = _precondition("etcdserver: user name not found")
ROLE_ALREADY_EXIST: Final = _precondition("etcdserver: role name already exists")
ROLE_NOT_FOUND: Final = _precondition("etcdserver: role name not found")
ROLE_EMPTY: Final = _invalid("etcdserver: role name is empty")
AUTH_FAILED: Final = _invalid("etcdserver: authentication failed, invalid user ID or password")
PERMISSION_NOT_GIVEN: Final = _invalid("etcdserver: permission not given")
PERMISSION_DENIED: Final = Status(Code.PERMISSION_DENIED, "etcdserver: permission denied")
ROLE_NOT_GRANTED: Final = _precondition("etcdserver: role is not granted to the user")
PERMISSION_NOT_GRANTED: Final = _precondition("etcdserver: permission is not granted to the role")
AUTH_NOT_ENABLED: Final = _precondition("etcdserver: authentication is not enabled")
TOO_MANY_USERS: Final = _exhausted("etcdserver: too many users, roles or permissions")
"""Not an error of etcd, which has no such limit."""
INVALID_AUTH_TOKEN: Final = Status(Code.UNAUTHENTICATED, "etcdserver: invalid auth token")
INVALID_AUTH_MGMT: Final = _invalid("etcdserver: invalid auth management")
AUTH_OLD_REVISION: Final = _invalid("etcdserver: revision of auth store is old")
NO_LEADER: Final = _unavailable("etcdserver: no leader")
NOT_LEADER: Final = _precondition("etcdserver: not leader")
LEADER_CHANGED: Final = _unavailable("etcdserver: leader changed")
NOT_CAPABLE: Final = _precondition("etcdserver: not capable")
SERVER_STOPPED: Final = _unavailable("etcdserver: server stopped")
TIMEOUT: Final = _unavailable("etcdserver: request timed out")
TIMEOUT_LEADER_TRANSFER: Final = Status(
    Code.UNKNOWN, "etcdserver: request timed out, leader transfer took too long"
)
UNHEALTHY_CLUSTER: Final = _unavailable("etcdserver: unhealthy cluster")
CORRUPT: Final = Status(Code.DATA_LOSS, "etcdserver: corrupt cluster")
RPC_NOT_SUPPORTED_FOR_LEARNER: Final = _precondition("etcdserver: rpc not supported for learner")
BAD_LEADER_TRANSFEREE: Final = _precondition("etcdserver: bad leader transferee")
WRONG_DOWNGRADE_VERSION_FORMAT: Final = _invalid(
    "etcdserver: wrong downgrade target version format"
)
INVALID_DOWNGRADE_TARGET_VERSION: Final = _invalid("etcdserver: invalid downgrade target version")
DOWNGRADE_IN_PROCESS: Final = _precondition("etcdserver: cluster has a downgrade job in progress")
