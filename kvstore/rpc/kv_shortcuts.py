"""Serves single puts and linearizable reads of one key in batches; see ``kvstore.rpc.batches``.

The responses are those of ``KVService``, which gets all other requests. It also gets each call
whose token this member does not accept now, and each read that is not permitted.
"""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Final

import lmdb

from consensus.errors import ConsensusError, ProposalDropped
from consensus.types import Applied
from kvstore.apply.quota import PUT_OVERHEAD_BYTES
from kvstore.apply.single_puts import PUT, TXN, single_put
from kvstore.auth.authenticator import Call
from kvstore.auth.permissions import Access
from kvstore.errors import EtcdError, Status
from kvstore.mvcc.backend import storage_error
from kvstore.mvcc.ranges import encoded_get
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.pb.fields import BytesField
from kvstore.rpc.batches import CallBatches, Outcome, PendingCall
from kvstore.rpc.context import OUTDATED_CALLER, RAFT_ENVELOPE_BYTES, ServerContext

KEY_BYTES_MAX: Final = 127
"""The length of such a key takes one byte of a request."""

_KEY: Final = BytesField(pb.RangeRequest.KEY_FIELD_NUMBER)
_CALLER: Final = BytesField(Command.CALLER_FIELD_NUMBER)

Confirmed = tuple[bytes, bytes] | None
"""A key with the encoded response that has only a header; None if it may not be read."""


class KVShortcuts:
    """The shortcuts of one member."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._reads = CallBatches(self._confirm_reads, self._read)
        self._writes = CallBatches(self._replicate, self._outcome_of)

    def range(self, request: bytes, call: PendingCall) -> bool:
        """Take a Range that has only a key."""
        size = len(request) - 2
        if not 0 < size <= KEY_BYTES_MAX or request[:2] != _KEY[size]:
            return False
        if not self._context.allows_shortcuts():
            return False
        self._reads.add((request[2:], call.info), call)
        return True

    def put(self, request: bytes, call: PendingCall) -> bool:
        """Take a Put that is a ``single_put``."""
        return self._write(PUT[len(request)] + request, call)

    def txn(self, request: bytes, call: PendingCall) -> bool:
        """Take a Txn that is a ``single_put``."""
        return self._context.max_txn_ops > 0 and self._write(TXN[len(request)] + request, call)

    def _write(self, command: bytes, call: PendingCall) -> bool:
        context, machine = self._context, self._context.machine
        if not context.allows_shortcuts() or single_put(command) is None:
            return False
        if machine.auth.enabled:
            try:
                caller = context.authenticator.identify(call.info)
            except EtcdError:
                return False
            if not caller.user:
                return False
            encoded = caller.SerializeToString()
            command += _CALLER[len(encoded)] + encoded
        if (
            len(command) + RAFT_ENVELOPE_BYTES > context.max_request_bytes
            or not machine.has_space(PUT_OVERHEAD_BYTES + len(command))
            or machine.alarms.no_space
        ):
            return False
        self._writes.add(command, call)
        return True

    async def _confirm_reads(self, reads: list[tuple[bytes, Call]]) -> list[Confirmed]:
        context = self._context
        await context.node.read_index(context.request_timeout_s)
        header = pb.RangeResponse(header=context.header()).SerializeToString()
        if not context.machine.auth.enabled:
            return [(key, header) for key, _ in reads]
        clients = {id(call): call for _, call in reads}
        accesses = {number: self._access(call) for number, call in clients.items()}
        return [
            (key, header) if (access := accesses[id(call)]) and access.read.covers(key) else None
            for key, call in reads
        ]

    def _access(self, call: Call) -> Access | None:
        context = self._context
        try:
            return context.machine.authorizer.access(context.authenticator.identify(call))
        except EtcdError:
            return None

    def _read(self, confirmed: Confirmed) -> Outcome:
        """Read a key, in the same step of the event loop as the check of its permission."""
        machine = self._context.machine
        try:
            return None if confirmed is None else encoded_get(machine.store, *confirmed)
        except lmdb.Error as error:
            raise storage_error(machine.store.path, error) from error

    def _replicate(self, commands: list[bytes]) -> Awaitable[list[Applied | ConsensusError]]:
        return self._context.node.propose_batch(commands, self._context.request_timeout_s)

    def _outcome_of(self, applied: Applied | ConsensusError) -> Outcome:
        """Pass on a command that had no effect, but may succeed with a leader or a caller."""
        context = self._context
        if isinstance(applied, ConsensusError):
            if isinstance(applied, ProposalDropped):
                return None
            context.proposals_failed += 1
            return applied
        if applied.term > context.term:
            context.term = applied.term
        response = applied.result
        if isinstance(response, Status):
            return None if response in OUTDATED_CALLER else EtcdError(response)
        context.complete_header(response.header)
        encoded: bytes = response.SerializeToString()
        return encoded
