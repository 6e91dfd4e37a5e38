"""Output formats. Formats without a method for a response fail, as in etcdctl."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any, NoReturn

import attrs
from google.protobuf.message import Message

from kvstore.cli.kvctl.failures import EXIT_BAD_FEATURE, Failure
from kvstore.pb import etcdserverpb_pb2 as pb


@attrs.frozen(slots=True)
class Health:
    """The result of a health check."""

    endpoint: str
    healthy: bool
    took_s: float
    error: str = ""


@attrs.frozen(slots=True)
class SnapshotStatus:
    """The contents of a snapshot file."""

    hash: int
    revision: int
    total_keys: int
    total_size_bytes: int


class Printer:
    """Base class of the output formats. A method that a format does not override fails."""

    name = ""

    def __init__(self, hexadecimal: bool) -> None:
        self._hex = hexadecimal

    def _refuse(self) -> NoReturn:
        raise Failure(f"{self.name} not supported as output format", EXIT_BAD_FEATURE)

    def _message(self, answer: Message) -> None:
        """Print a response for which the format has no method."""
        self._refuse()

    def write(self, *lines: bytes | str) -> None:
        """Write lines to standard output and flush it."""
        out = sys.stdout.buffer
        for line in lines:
            out.write((line.encode() if isinstance(line, str) else line) + b"\n")
        out.flush()

    def get(self, answer: pb.RangeResponse, value_only: bool = False) -> None:
        """Print the result of a range request."""
        self._message(answer)

    def put(self, answer: pb.PutResponse) -> None:
        """Print the result of a put."""
        self._message(answer)

    def delete(self, answer: pb.DeleteRangeResponse) -> None:
        """Print the result of a delete."""
        self._message(answer)

    def txn(self, answer: pb.TxnResponse) -> None:
        """Print the result of a transaction."""
        self._message(answer)

    def _operation(self, response: pb.ResponseOp) -> None:
        """Print the result of one operation of a transaction."""
        match response.WhichOneof("response"):
            case "response_range":
                self.get(response.response_range)
            case "response_put":
                self.put(response.response_put)
            case "response_delete_range":
                self.delete(response.response_delete_range)
            case _:
                self.txn(response.response_txn)

    def watch(self, answer: pb.WatchResponse) -> None:
        """Print the events of a watch."""
        self._message(answer)

    def grant(self, answer: pb.LeaseGrantResponse) -> None:
        """Print a new lease."""
        self._message(answer)

    def revoke(self, lease_id: int, answer: pb.LeaseRevokeResponse) -> None:
        """Print that a lease was revoked."""
        self._message(answer)

    def keep_alive(self, answer: pb.LeaseKeepAliveResponse) -> None:
        """Print that a lease was renewed."""
        self._message(answer)

    def time_to_live(self, answer: pb.LeaseTimeToLiveResponse, keys: bool) -> None:
        """Print the remaining time of a lease."""
        self._message(answer)

    def leases(self, answer: pb.LeaseLeasesResponse) -> None:
        """Print all leases."""
        self._message(answer)

    def member_list(self, answer: pb.MemberListResponse) -> None:
        """Print the members."""
        self._message(answer)

    def member_add(self, name: str, answer: pb.MemberAddResponse) -> None:
        """Print a new member and the settings to start it with."""
        self._message(answer)

    def member_remove(self, member_id: int, answer: pb.MemberRemoveResponse) -> None:
        """Print that a member was removed."""
        self._message(answer)

    def member_update(self, member_id: int, answer: pb.MemberUpdateResponse) -> None:
        """Print that a member's peer URLs were changed."""
        self._message(answer)

    def member_promote(self, member_id: int, answer: pb.MemberPromoteResponse) -> None:
        """Print that a learner was promoted."""
        self._message(answer)

    def move_leader(self, leader: int, target: int, answer: pb.MoveLeaderResponse) -> None:
        """Print that leadership was transferred."""
        self._message(answer)

    def downgrade(self, action: str, answer: pb.DowngradeResponse) -> None:
        """Print that a downgrade was validated, enabled or canceled."""
        self._message(answer)

    def endpoint_health(self, all_health: Sequence[Health]) -> None:
        """Print the health of each endpoint."""
        self._refuse()

    def endpoint_status(self, statuses: Sequence[tuple[str, pb.StatusResponse]]) -> None:
        """Print the status of each endpoint."""
        self._refuse()

    def endpoint_hashkv(self, hashes: Sequence[tuple[str, pb.HashKVResponse]]) -> None:
        """Print the hash of each endpoint."""
        self._refuse()

    def alarm(self, answer: pb.AlarmResponse) -> None:
        """Print alarms."""
        self._message(answer)

    def auth_status(self, answer: pb.AuthStatusResponse) -> None:
        """Print whether authentication is enabled."""
        self._message(answer)

    def changed_users(self, message: str, answer: Any) -> None:
        """Print that users or roles were changed; ``message`` describes the change."""
        self._message(answer)

    def user_get(self, name: str, answer: pb.AuthUserGetResponse) -> None:
        """Print a user's roles."""
        self._message(answer)

    def user_list(self, answer: pb.AuthUserListResponse) -> None:
        """Print the names of all users."""
        self._message(answer)

    def role_get(self, name: str, answer: pb.AuthRoleGetResponse) -> None:
        """Print the permissions of a role."""
        self._message(answer)

    def role_list(self, answer: pb.AuthRoleListResponse) -> None:
        """Print the names of all roles."""
        self._message(answer)

    def snapshot_status(self, status: SnapshotStatus) -> None:
        """Print the contents of a snapshot."""
        self._refuse()


def printer_for(name: str, hexadecimal: bool) -> Printer:
    """Return the printer of a format."""
    if name == "simple":
        from kvstore.cli.kvctl.printers.simple import SimplePrinter

        return SimplePrinter(hexadecimal)
    if name == "json":
        from kvstore.cli.kvctl.printers.json import JsonPrinter

        return JsonPrinter(hexadecimal)
    if name == "fields":
        from kvstore.cli.kvctl.printers.fields import FieldsPrinter

        return FieldsPrinter(hexadecimal)
    if name == "table":
        from kvstore.cli.kvctl.printers.table import TablePrinter

        return TablePrinter(hexadecimal)
    raise Failure(
        f"unsupported output format {name!r}: simple, json, table or fields", EXIT_BAD_FEATURE
    )
