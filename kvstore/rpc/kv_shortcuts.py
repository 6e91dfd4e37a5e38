"""Serves single puts and linearizable reads of one key in batches; see ``kvstore.rpc.batches``.

The responses are those of ``KVService``, which gets all other requests.
"""

from __future__ import annotations

from typing import Final

from google.protobuf.message import DecodeError

from consensus.errors import ConsensusError, ProposalDropped
from consensus.types import Applied
from kvstore.apply.quota import PUT_OVERHEAD_BYTES
from kvstore.apply.single_puts import PUT, TXN, single_put
from kvstore.errors import EtcdError, Status
from kvstore.mvcc.backend import lmdb_errors
from kvstore.mvcc.ranges import encoded_gets
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.fields import BytesField
from kvstore.rpc.batches import CallBatches, Outcome, PendingCall
from kvstore.rpc.context import OUTDATED_CALLER, RAFT_ENVELOPE_BYTES, ServerContext

KEY_BYTES_MAX: Final = 127
"""The length of such a key takes one byte of a request."""

_KEY: Final = BytesField(pb.RangeRequest.KEY_FIELD_NUMBER)


class KVShortcuts:
    """The shortcuts of one member."""

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        self._reads = CallBatches(self._read)
        self._writes = CallBatches(self._replicate)

    def range(self, request: bytes, call: PendingCall) -> bool:
        """Take a Range that has only a key."""
        size = len(request) - 2
        if not 0 < size <= KEY_BYTES_MAX or request[:2] != _KEY[size]:
            return False
        if not self._context.allows_shortcuts():
            return False
        self._reads.add(request[2:], call)
        return True

    def put(self, request: bytes, call: PendingCall) -> bool:
        """Take a Put that is a ``single_put``."""
        return self._write(PUT[len(request)] + request, call)

    def txn(self, request: bytes, call: PendingCall) -> bool:
        """Take a Txn that is a ``single_put``."""
        return self._context.max_txn_ops > 0 and self._write(TXN[len(request)] + request, call)

    def _write(self, command: bytes, call: PendingCall) -> bool:
        context, machine = self._context, self._context.machine
        if (
            not context.allows_shortcuts()
            or len(command) + RAFT_ENVELOPE_BYTES > context.max_request_bytes
            or not machine.has_space(PUT_OVERHEAD_BYTES + len(command))
            or machine.alarms.no_space
        ):
            return False
        try:
            if single_put(command) is None:
                return False
        except DecodeError:
            return False
        self._writes.add(command, call)
        return True

    async def _read(self, keys: list[bytes]) -> list[Outcome]:
        context, store = self._context, self._context.machine.store
        await context.node.read_index(context.request_timeout_s)
        if context.machine.auth.enabled:
            return [None] * len(keys)
        with lmdb_errors(store.path):
            return [*encoded_gets(store, keys, context.header())]

    async def _replicate(self, commands: list[bytes]) -> list[Outcome]:
        context = self._context
        outcomes = await context.node.propose_batch(commands, context.request_timeout_s)
        return [*map(self._outcome_of, outcomes)]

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
