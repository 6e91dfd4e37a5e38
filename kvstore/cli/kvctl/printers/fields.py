"""One line per field: ``"Key" : "/a"``."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from kvstore.cli.kvctl.golang import duration, quote
from kvstore.cli.kvctl.printers import Health, Printer, SnapshotStatus
from kvstore.pb import authpb_pb2 as authpb
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvccpb

LEASE_DIGITS: Final = 16


class FieldsPrinter(Printer):
    """Prints names and strings in quotes, and numbers without."""

    name = "fields"

    def _field(self, name: str, value: bytes | str | int) -> None:
        if isinstance(value, bool):
            shown = str(value).lower()
        elif isinstance(value, int):
            shown = str(value)
        else:
            shown = quote(value.encode() if isinstance(value, str) else value)
        self.write(f'"{name}" : {shown}')

    def _id(self, name: str, value: int, digits: int = 1) -> None:
        self.write(f'"{name}" : {value:0{digits}x}' if self._hex else f'"{name}" : {value}')

    def _header(self, header: pb.ResponseHeader) -> None:
        self._id("ClusterID", header.cluster_id)
        self._id("MemberID", header.member_id)
        self._field("Revision", header.revision)
        self._field("RaftTerm", header.raft_term)

    def _pair(self, prefix: str, kv: mvccpb.KeyValue) -> None:
        self._field(f"{prefix}Key", kv.key)
        self._field(f"{prefix}CreateRevision", kv.create_revision)
        self._field(f"{prefix}ModRevision", kv.mod_revision)
        self._field(f"{prefix}Version", kv.version)
        self._field(f"{prefix}Value", kv.value)
        self._id(f"{prefix}Lease", kv.lease, LEASE_DIGITS)

    def get(self, answer: pb.RangeResponse, value_only: bool = False) -> None:
        self._header(answer.header)
        for kv in answer.kvs:
            self._pair("", kv)
        self._field("More", answer.more)
        self._field("Count", answer.count)

    def put(self, answer: pb.PutResponse) -> None:
        self._header(answer.header)
        if answer.HasField("prev_kv"):
            self._pair("Prev", answer.prev_kv)

    def delete(self, answer: pb.DeleteRangeResponse) -> None:
        self._header(answer.header)
        self._field("Deleted", answer.deleted)
        for kv in answer.prev_kvs:
            self._pair("Prev", kv)

    def txn(self, answer: pb.TxnResponse) -> None:
        self._header(answer.header)
        self._field("Succeeded", answer.succeeded)
        for response in answer.responses:
            self._operation(response)

    def watch(self, answer: pb.WatchResponse) -> None:
        self._header(answer.header)
        for event in answer.events:
            self.write(f'"Type" : {mvccpb.Event.EventType.Name(event.type)}')
            if event.HasField("prev_kv"):
                self._pair("Prev", event.prev_kv)
            self._pair("", event.kv)

    def grant(self, answer: pb.LeaseGrantResponse) -> None:
        self._header(answer.header)
        self._id("ID", answer.ID, LEASE_DIGITS)
        self._field("TTL", answer.TTL)

    def revoke(self, lease_id: int, answer: pb.LeaseRevokeResponse) -> None:
        self._header(answer.header)

    def keep_alive(self, answer: pb.LeaseKeepAliveResponse) -> None:
        self._header(answer.header)
        self._id("ID", answer.ID, LEASE_DIGITS)
        self._field("TTL", answer.TTL)

    def time_to_live(self, answer: pb.LeaseTimeToLiveResponse, keys: bool) -> None:
        self._header(answer.header)
        self._id("ID", answer.ID, LEASE_DIGITS)
        self._field("TTL", answer.TTL)
        self._field("GrantedTTL", answer.grantedTTL)
        for key in answer.keys:
            self._field("Key", key)

    def leases(self, answer: pb.LeaseLeasesResponse) -> None:
        self._header(answer.header)
        for lease in answer.leases:
            self._id("ID", lease.ID, LEASE_DIGITS)

    def member_list(self, answer: pb.MemberListResponse) -> None:
        self._header(answer.header)
        for member in answer.members:
            self._id("ID", member.ID)
            self._field("Name", member.name)
            for url in member.peerURLs:
                self._field("PeerURL", url)
            for url in member.clientURLs:
                self._field("ClientURL", url)
            self._field("IsLearner", member.isLearner)
            self.write("")

    def endpoint_health(self, all_health: Sequence[Health]) -> None:
        for health in all_health:
            self._field("Endpoint", health.endpoint)
            self._field("Health", health.healthy)
            self.write(f'"Took" : {duration(health.took_s)}', f'"Error" : {health.error}', "")

    def endpoint_status(self, statuses: Sequence[tuple[str, pb.StatusResponse]]) -> None:
        for endpoint, status in statuses:
            self._header(status.header)
            self._field("Version", status.version)
            self._field("DBSize", status.dbSize)
            self._field("Leader", status.leader)
            self._field("IsLearner", status.isLearner)
            self._field("RaftIndex", status.raftIndex)
            self._field("RaftTerm", status.raftTerm)
            self._field("RaftAppliedIndex", status.raftAppliedIndex)
            errors = " ".join(quote(error.encode()) for error in status.errors)
            self.write(f'"Errors" : [{errors}]')
            self._field("Endpoint", endpoint)
            self._field("DBSizeInUse", status.dbSizeInUse)
            self._field("DBSizeQuota", status.dbSizeQuota)
            self.write("")

    def endpoint_hashkv(self, hashes: Sequence[tuple[str, pb.HashKVResponse]]) -> None:
        for endpoint, answer in hashes:
            self._header(answer.header)
            self._field("Endpoint", endpoint)
            self._field("Hash", answer.hash)
            self.write("")

    def alarm(self, answer: pb.AlarmResponse) -> None:
        self._header(answer.header)
        for alarm in answer.alarms:
            self._id("MemberID", alarm.memberID)
            self.write(f'"AlarmType" : {pb.AlarmType.Name(alarm.alarm)}', "")

    def auth_status(self, answer: pb.AuthStatusResponse) -> None:
        self._header(answer.header)
        self._field("Enabled", answer.enabled)
        self._field("AuthRevision", answer.authRevision)

    def changed_users(self, message: str, answer: Any) -> None:
        self._header(answer.header)

    def role_get(self, name: str, answer: pb.AuthRoleGetResponse) -> None:
        self._header(answer.header)
        for permission in answer.perm:
            self.write(f'"PermType" :  {authpb.Permission.Type.Name(permission.permType)}')
            self._field("Key", permission.key)
            self._field("RangeEnd", permission.range_end)

    def role_list(self, answer: pb.AuthRoleListResponse) -> None:
        self._header(answer.header)
        self.write('"Roles" :' + "".join(f" {quote(role.encode())}" for role in answer.roles))

    def snapshot_status(self, status: SnapshotStatus) -> None:
        self._field("Hash", status.hash)
        self._field("Revision", status.revision)
        self._field("Keys", status.total_keys)
        self._field("Size", status.total_size_bytes)
