"""The default format: one item per line."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from kvstore.cli.kvctl.golang import duration, hexadecimal, quote, size
from kvstore.cli.kvctl.printers import Health, Printer, SnapshotStatus
from kvstore.client.keys import FROM_KEY_END, prefix_end
from kvstore.pb import authpb_pb2 as authpb
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb import mvccpb_pb2 as mvccpb


def member_row(member: pb.Member) -> list[str]:
    """Return a member's columns."""
    return [
        f"{member.ID:x}",
        "started" if member.name else "unstarted",
        member.name,
        ",".join(member.peerURLs),
        ",".join(member.clientURLs),
        str(member.isLearner).lower(),
    ]


def status_row(endpoint: str, status: pb.StatusResponse) -> list[str]:
    """Return the columns of an endpoint's status."""
    return [
        endpoint,
        f"{status.header.member_id:x}",
        status.version,
        size(status.dbSize),
        str(status.leader == status.header.member_id).lower(),
        str(status.isLearner).lower(),
        str(status.raftTerm),
        str(status.raftIndex),
        str(status.raftAppliedIndex),
        ", ".join(status.errors),
    ]


def snapshot_row(status: SnapshotStatus) -> list[str]:
    """Return the columns of a snapshot's status."""
    return [
        f"{status.hash:x}",
        str(status.revision),
        str(status.total_keys),
        size(status.total_size_bytes),
    ]


def shown_range(key: bytes, range_end: bytes) -> bytes:
    """Return a permission's range as an interval, or its key."""
    if not range_end:
        return key
    end = b"<open ended>" if range_end == FROM_KEY_END else range_end + b")"
    return b"[" + key + b", " + end


def with_prefix(key: bytes, range_end: bytes) -> bytes:
    """Return the range as an interval and, if it is one, as a prefix."""
    shown = shown_range(key, range_end)
    return shown + b" (prefix " + key + b")" if range_end == prefix_end(key) else shown


class SimplePrinter(Printer):
    """Plain lines; with ``--hex`` keys and values are escaped."""

    name = "simple"

    def _shown(self, data: bytes) -> bytes:
        return hexadecimal(data) if self._hex else data

    def _pair(self, kv: mvccpb.KeyValue) -> None:
        self.write(self._shown(kv.key), self._shown(kv.value))

    def get(self, answer: pb.RangeResponse, value_only: bool = False) -> None:
        for kv in answer.kvs:
            if value_only:
                self.write(self._shown(kv.value))
            else:
                self._pair(kv)

    def put(self, answer: pb.PutResponse) -> None:
        self.write("OK")
        if answer.HasField("prev_kv"):
            self._pair(answer.prev_kv)

    def delete(self, answer: pb.DeleteRangeResponse) -> None:
        self.write(str(answer.deleted))
        for kv in answer.prev_kvs:
            self._pair(kv)

    def txn(self, answer: pb.TxnResponse) -> None:
        self.write("SUCCESS" if answer.succeeded else "FAILURE")
        for response in answer.responses:
            self.write("")
            self._operation(response)

    def watch(self, answer: pb.WatchResponse) -> None:
        for event in answer.events:
            self.write(mvccpb.Event.EventType.Name(event.type))
            if event.HasField("prev_kv"):
                self._pair(event.prev_kv)
            self._pair(event.kv)

    def grant(self, answer: pb.LeaseGrantResponse) -> None:
        self.write(f"lease {answer.ID:016x} granted with TTL({answer.TTL}s)")

    def revoke(self, lease_id: int, answer: pb.LeaseRevokeResponse) -> None:
        self.write(f"lease {lease_id:016x} revoked")

    def keep_alive(self, answer: pb.LeaseKeepAliveResponse) -> None:
        if answer.TTL <= 0:
            self.write(f"lease {answer.ID:016x} expired or revoked.")
        else:
            self.write(f"lease {answer.ID:016x} keepalived with TTL({answer.TTL})")

    def time_to_live(self, answer: pb.LeaseTimeToLiveResponse, keys: bool) -> None:
        if answer.grantedTTL == 0 and answer.TTL == -1:
            self.write(f"lease {answer.ID:016x} already expired")
            return
        text = (
            f"lease {answer.ID:016x} granted with TTL({answer.grantedTTL}s), "
            f"remaining({answer.TTL}s)"
        )
        if keys:
            self.write(text.encode() + b", attached keys([" + b" ".join(answer.keys) + b"])")
        else:
            self.write(text)

    def leases(self, answer: pb.LeaseLeasesResponse) -> None:
        self.write(f"found {len(answer.leases)} leases")
        self.write(*(f"{lease.ID:016x}" for lease in answer.leases))

    def member_list(self, answer: pb.MemberListResponse) -> None:
        self.write(*(", ".join(member_row(member)) for member in answer.members))

    def member_add(self, name: str, answer: pb.MemberAddResponse) -> None:
        added = answer.member
        pairs = [
            f"{name if member.ID == added.ID else member.name}={url}"
            for member in answer.members
            for url in member.peerURLs
        ]
        settings = {
            "ETCD_NAME": name,
            "ETCD_INITIAL_CLUSTER": ",".join(pairs),
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": ",".join(added.peerURLs),
            "ETCD_INITIAL_CLUSTER_STATE": "existing",
        }
        self.write(
            f"Member {added.ID:16x} added to cluster {answer.header.cluster_id:16x}",
            "",
            *(f"{variable}={quote(text.encode())}" for variable, text in settings.items()),
        )

    def member_remove(self, member_id: int, answer: pb.MemberRemoveResponse) -> None:
        self.write(f"Member {member_id:16x} removed from cluster {answer.header.cluster_id:16x}")

    def member_update(self, member_id: int, answer: pb.MemberUpdateResponse) -> None:
        self.write(f"Member {member_id:16x} updated in cluster {answer.header.cluster_id:16x}")

    def member_promote(self, member_id: int, answer: pb.MemberPromoteResponse) -> None:
        self.write(f"Member {member_id:16x} promoted in cluster {answer.header.cluster_id:16x}")

    def move_leader(self, leader: int, target: int, answer: pb.MoveLeaderResponse) -> None:
        self.write(f"Leadership transferred from {leader:x} to {target:x}")

    def downgrade(self, action: str, answer: pb.DowngradeResponse) -> None:
        self.write(f"Downgrade {action} success, cluster version {answer.version}")

    def endpoint_health(self, all_health: Sequence[Health]) -> None:
        for health in all_health:
            if health.error:
                print(
                    f"{health.endpoint} is unhealthy: failed to commit proposal: {health.error}",
                    file=sys.stderr,
                )
            else:
                self.write(
                    f"{health.endpoint} is healthy: successfully committed proposal: "
                    f"took = {duration(health.took_s)}"
                )

    def endpoint_status(self, statuses: Sequence[tuple[str, pb.StatusResponse]]) -> None:
        self.write(*(", ".join(status_row(*each)) for each in statuses))

    def endpoint_hashkv(self, hashes: Sequence[tuple[str, pb.HashKVResponse]]) -> None:
        self.write(*(f"{endpoint}, {answer.hash}" for endpoint, answer in hashes))

    def alarm(self, answer: pb.AlarmResponse) -> None:
        for alarm in answer.alarms:
            self.write(f"memberID:{alarm.memberID} alarm:{pb.AlarmType.Name(alarm.alarm)} ")

    def auth_status(self, answer: pb.AuthStatusResponse) -> None:
        self.write(
            f"Authentication Status: {str(answer.enabled).lower()}",
            f"AuthRevision: {answer.authRevision}",
        )

    def changed_users(self, message: str, answer: Any) -> None:
        self.write(message.encode("utf-8", "surrogateescape"))

    def user_get(self, name: str, answer: pb.AuthUserGetResponse) -> None:
        self.write(f"User: {name}", "Roles:" + "".join(f" {role}" for role in answer.roles))

    def user_list(self, answer: pb.AuthUserListResponse) -> None:
        self.write(*answer.users)

    def role_get(self, name: str, answer: pb.AuthRoleGetResponse) -> None:
        self.write(f"Role {name}")
        for title, kind in (("Read", authpb.Permission.READ), ("Write", authpb.Permission.WRITE)):
            allowing = [
                each for each in answer.perm if each.permType in (kind, authpb.Permission.READWRITE)
            ]
            self.write(f"KV {title}:")
            self.write(*(b"\t" + with_prefix(each.key, each.range_end) for each in allowing))

    def role_list(self, answer: pb.AuthRoleListResponse) -> None:
        self.write(*answer.roles)

    def snapshot_status(self, status: SnapshotStatus) -> None:
        self.write(", ".join(snapshot_row(status)))
