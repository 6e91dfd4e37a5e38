"""Applies requests from etcd's log (``InternalRaftRequest`` messages) as commands of kvstore."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable
from typing import Final

import bcrypt

from consensus.types import Entry
from kvstore.apply.machine import KVStateMachine
from kvstore.auth.authorizer import Authorizer
from kvstore.auth.passwords import PASSWORD_BYTES_MAX
from kvstore.etcdsnapshot.schema import decode_fields
from kvstore.pb.command_pb2 import Caller, Command
from kvstore.pb.etcdserverpb_pb2 import TxnRequest

_COMMANDS: Final = {
    4: "put",
    5: "delete_range",
    6: "txn",
    7: "compaction",
    8: "lease_grant",
    9: "lease_revoke",
    10: "alarm",
    1000: "auth_enable",
    1011: "auth_disable",
    1100: "user_add",
    1101: "user_delete",
    1103: "user_change_password",
    1104: "user_grant_role",
    1105: "user_revoke_role",
    1200: "role_add",
    1201: "role_delete",
    1203: "role_grant_permission",
    1204: "role_revoke_permission",
}
"""The field of ``Command`` for each of etcd's field numbers; the others change no restored data."""

_UNCHECKED: Final = frozenset({"compaction", "lease_grant", "alarm"})
"""etcd applies these without a check of permissions."""

_V2_REQUEST, _HEADER = 2, 100
_HEADER_USER, _HEADER_AUTH_REVISION = 2, 3


def replay(requests: Iterable[bytes], machine: KVStateMachine, *, strict: bool) -> list[int]:
    """Apply requests in order. The log also has those that etcd refused, which fail here too.

    etcd's patch releases differ in the transactions that they permit, and the log names neither
    the release nor the result. Unless ``strict``, a transaction is applied if any release permits
    it, because it may have been acknowledged. Return the revisions of those that others refuse.
    """
    uncertain = []
    for index, command in enumerate(filter(None, map(_to_command, requests)), 1):
        refused = False
        if machine.auth.enabled:
            refused = not _is_permitted(machine, command)
            if refused and (strict or not _was_permitted(machine, command)):
                continue
            command.caller.member = True
        before = machine.store.current_revision
        machine.apply(Entry(index=index, term=1, clock_ms=0, command=command.SerializeToString()))
        if refused and machine.store.current_revision > before:
            uncertain.append(machine.store.current_revision)
    return uncertain


def _is_permitted(machine: KVStateMachine, command: Command) -> bool:
    """Whether the newest releases of etcd permit a command."""
    kind, caller = command.WhichOneof("request") or "", command.caller
    if kind.startswith(("auth_", "user_", "role_")):  # etcd does not compare their auth revision.
        caller = Caller(user=caller.user, auth_revision=machine.auth.revision)
    authorizer = Authorizer(machine.auth, machine.lessor)
    return authorizer.check_command(kind, getattr(command, kind), caller) is None


def _was_permitted(machine: KVStateMachine, command: Command) -> bool:
    """Whether older releases permit a command that newer ones refuse.

    They do not check nested transactions, the lease and ``prev_kv`` of a put in a transaction, and
    the revocation of a lease without keys.
    """
    if command.HasField("lease_revoke"):
        return not any(machine.lessor.iter_keys(command.lease_revoke.ID))
    if not command.HasField("txn"):
        return False
    checked = TxnRequest(compare=command.txn.compare)
    for operation in (*command.txn.success, *command.txn.failure):
        if operation.HasField("request_put"):
            checked.success.add().request_put.key = operation.request_put.key
        elif not operation.HasField("request_txn"):
            checked.success.append(operation)
    return not checked.ByteSize() or _is_permitted(
        machine, Command(txn=checked, caller=command.caller)
    )


def _to_command(encoded: bytes) -> Command | None:
    fields = decode_fields(encoded)
    number = next((number for number in fields if number in _COMMANDS), None)
    if number is None or _V2_REQUEST in fields:
        return None
    kind = _COMMANDS[number]
    header = decode_fields(fields.get(_HEADER, b""))
    caller = Caller(
        user=header.get(_HEADER_USER, b"").decode(),
        auth_revision=header.get(_HEADER_AUTH_REVISION, 0),
        member=kind in _UNCHECKED,
    )
    command = Command(caller=caller)
    request = getattr(command, kind)
    request.SetInParent()
    request.MergeFromString(fields[number])
    sets_password = kind in ("user_add", "user_change_password")
    # With neither a password nor a hash, etcd has locked the account.
    if sets_password and request.password and not request.hashedPassword:
        request.hashedPassword = _hash_password(request.password, fields.get(_HEADER, b""))
    return command


def _hash_password(password: str, header: bytes) -> str:
    """Hash a password from the log of etcd 3.4.

    The salt comes from the header with its unique request ID, so that all members store one hash.
    """
    salt = f"$2a$10${hashlib.sha256(header).hexdigest()[:21]}."
    hashed = bcrypt.hashpw(password.encode()[:PASSWORD_BYTES_MAX], salt.encode())
    return base64.b64encode(hashed).decode()
