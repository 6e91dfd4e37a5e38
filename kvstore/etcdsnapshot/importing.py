"""Loads an etcd database into an empty state machine.

The result depends only on the input, because each member of a new cluster restores it separately.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from kvstore.apply.machine import KVStateMachine
from kvstore.apply.quota import DEFAULT_QUOTA_BYTES
from kvstore.errors import Status
from kvstore.etcdsnapshot import schema
from kvstore.etcdsnapshot.bbolt import Reader, damaged
from kvstore.etcdsnapshot.replay import replay
from kvstore.etcdsnapshot.wal import read_entries
from kvstore.mvcc.missing import check_next_revision
from kvstore.mvcc.records import Damaged, lease_of
from kvstore.pb.authpb_pb2 import Role, User
from kvstore.pb.command_pb2 import UserRecord
from kvstore.pb.etcdserverpb_pb2 import AlarmMember, AlarmRequest
from kvstore.pb.mvccpb_pb2 import KeyValue

COMMIT_BYTES: Final = 32 * 2**20
RECORD_MEMORY_BYTES: Final = 400
NOTED_BYTES_MIN: Final = 2**20
"""Smaller stores fit into any useful quota."""


def import_database(
    database: Reader, machine: KVStateMachine, wal: Path | None = None
) -> list[str]:
    """Load keys with their history, leases, users, roles and alarms; return notes for the user.

    ``wal`` is the directory of the member's log; entries that the database lacks are applied.
    """
    meta = dict(database.items(schema.META))
    compact_revision = max(
        schema.decode_revision(meta.get(name, schema.encode_revision(0)))[0]
        for name in (schema.SCHEDULED_COMPACTION, schema.FINISHED_COMPACTION)
    )
    _import_leases(database, machine)
    _import_records(database, machine, compact_revision)
    _import_auth(database, machine)
    for name, _ in database.items(schema.ALARMS):
        alarm = AlarmMember.FromString(name)
        machine.alarms.change(
            AlarmRequest(action=AlarmRequest.ACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm)
        )
    notes = []
    if wal is not None:
        applied = int.from_bytes(meta.get(schema.CONSISTENT_INDEX, b""), "big")
        version = dict(database.items(schema.CLUSTER)).get(schema.CLUSTER_VERSION, b"")
        strict = version.startswith(b"3.7.")
        if uncertain := replay(read_entries(wal, applied), machine, strict=strict):
            notes.append(
                "etcd's log has transactions that its older releases permit and newer ones refuse. "
                f"They were applied; check the revisions {', '.join(map(str, uncertain))}"
            )
    # etcd does not store when a password was set, so all earlier tokens become invalid.
    for record in list(machine.auth.users.values()):
        machine.auth.put_user(UserRecord(user=record.user, since=machine.auth.revision))
    machine.store.mark_dirty()
    machine.commit()
    if (size := machine.db_size_in_use) > max(database.size_bytes, NOTED_BYTES_MIN):
        notes.append(
            f"the data take about {size} bytes in kvstore, {size / database.size_bytes:.1f} times "
            f"the size of the source. Members refuse writes unless --quota-backend-bytes (default "
            f"{DEFAULT_QUOTA_BYTES}) is larger"
        )
    return notes


def _import_leases(database: Reader, machine: KVStateMachine) -> None:
    for name, value in database.items(schema.LEASES):
        if isinstance(machine.lessor.grant(*schema.decode_lease(name, value)), Status):
            raise damaged(f"lease {name.hex()} is invalid")


def _import_records(database: Reader, machine: KVStateMachine, compact_revision: int) -> None:
    store = machine.store
    expected = (0, 0)
    uncommitted_bytes = 0
    for name, value in database.items(schema.KEYS):
        main, sub, tombstone = schema.decode_revision(name)
        if not value and main <= compact_revision:  # added by --bump-revision
            continue
        try:
            check_next_revision(expected, (main, sub), compact_revision)
        except Damaged:
            raise damaged(f"the record before revision {main} is missing") from None
        expected = (main, sub + 1)
        pair = _decode_pair(value, main, tombstone)
        head = store.encoded_head(pair.key)
        if head is not None and (old_lease := lease_of(head)):
            machine.lessor.detach(old_lease, pair.key)
        store.import_record(pair, sub, head)
        if pair.lease:
            machine.lessor.attach(pair.lease, pair.key)
        uncommitted_bytes += len(value) + RECORD_MEMORY_BYTES
        if uncommitted_bytes > COMMIT_BYTES:
            machine.commit()
            uncommitted_bytes = 0
    if compact_revision:
        store.state.revision = max(store.state.revision, compact_revision)
        store.compact(compact_revision)


def _decode_pair(value: bytes, revision: int, tombstone: bool) -> KeyValue:
    pair = KeyValue.FromString(value)
    if pair.key and tombstone:
        return KeyValue(key=pair.key, mod_revision=revision)
    if pair.key and pair.version > 0 and 0 < pair.create_revision <= pair.mod_revision == revision:
        return pair
    raise damaged(f"a record of revision {revision} is invalid")


def _import_auth(database: Reader, machine: KVStateMachine) -> None:
    auth = machine.auth
    for _, value in database.items(schema.USERS):
        auth.put_user(UserRecord(user=User.FromString(value)))
    for _, value in database.items(schema.ROLES):
        auth.put_role(Role.FromString(value))
    state = dict(database.items(schema.AUTH))
    auth.revision = max(int.from_bytes(state.get(schema.AUTH_REVISION, b"")[:8], "big"), 1)
    if len(auth) or auth.revision > 1:
        auth.save_state(enabled=state.get(schema.AUTH_ENABLED) == b"\1", new_revision=False)
