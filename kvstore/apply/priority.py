"""The commands that do not wait in the queue of an overloaded member.

Each of them is cheap, and either frees something or keeps the cluster or a lease alive. Their
number follows from that of the leases, members or password checks. Keepalives need no exemption,
because they are not logged.

The answer only affects when a member proposes a command, so it may differ between members.
"""

from __future__ import annotations

from typing import Final

from kvstore.apply.alarms import Alarms
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Caller, Command
from kvstore.pb.fields import BytesField, first_field_end

REFRESH_BYTES_MAX: Final = 2048
"""Larger transactions are not decoded."""


def _tag(number: int) -> bytes:
    """Return the first byte of a command; the number of its request must be below 16."""
    return BytesField(number)[0][:1]


_ALWAYS: Final = frozenset(
    {
        _tag(Command.LEASE_REVOKE_FIELD_NUMBER),
        _tag(Command.LEASE_EXPIRE_FIELD_NUMBER),
        _tag(Command.MEMBER_ATTRIBUTES_FIELD_NUMBER),
        _tag(Command.AUTHENTICATE_FIELD_NUMBER),  # a keepalive may need a new token
    }
)
_ALARM: Final = _tag(Command.ALARM_FIELD_NUMBER)
_COMPACTION: Final = _tag(Command.COMPACTION_FIELD_NUMBER)
_TXN: Final = _tag(Command.TXN_FIELD_NUMBER)
_BY_MEMBER: Final = Command(caller=Caller(member=True)).SerializeToString()


def never_waits(command: bytes, alarms: Alarms) -> bool:
    """Return whether an encoded ``Command`` overtakes those that wait."""
    tag = command[:1]
    if tag in (_TXN, _COMPACTION):
        # The expiry of a v2 directory, or automatic compaction. A value can end with any bytes.
        if command.endswith(_BY_MEMBER):
            return first_field_end(command) == len(command) - len(_BY_MEMBER)
        is_small = tag == _TXN and len(command) <= REFRESH_BYTES_MAX
        return is_small and _refreshes_directory(Command.FromString(command).txn)
    if tag == _ALARM:
        # Each write beyond the quota raises the alarm again.
        request = Command.FromString(command).alarm
        is_repeated = request.alarm == pb.NOSPACE and alarms.no_space
        return request.action == request.DEACTIVATE or (
            request.action == request.ACTIVATE and not is_repeated
        )
    return tag in _ALWAYS


def _refreshes_directory(txn: pb.TxnRequest) -> bool:
    """Return whether a transaction confirms the refresh of a v2 directory (``kvstore.v2.tree``)."""
    if len(txn.compare) != 1 or len(txn.success) != 1 or txn.failure:
        return False
    compare, put = txn.compare[0], txn.success[0].request_put
    is_same = (compare.key, compare.range_end, compare.lease) == (put.key, b"", put.lease)
    return is_same and put.lease != 0 and put.key.endswith(b"/") and not put.value
