"""The KV service."""

from __future__ import annotations

import asyncio
from typing import Final, cast

from consensus.types import Consistency
from kvstore.apply.commands import is_read_only
from kvstore.apply.quota import batch_cost, put_cost, txn_cost
from kvstore.errors import NO_SPACE, EtcdError, Status
from kvstore.mvcc.validate import (
    validate_delete_range,
    validate_put,
    validate_range,
    validate_txn,
)
from kvstore.mvcc.write_batch import as_write_batch
from kvstore.pb import etcdserverpb_pb2 as pb
from kvstore.pb.command_pb2 import Command
from kvstore.rpc.context import ServerContext
from kvstore.rpc.kv_shortcuts import KVShortcuts
from kvstore.rpc.registry import Call, Service
from kvstore.rpc.unary import CallInfo, Serialized

COMPACTION_POLL_S: Final = 0.01


class KVService(Service):
    """KV on one member."""

    descriptor = pb.DESCRIPTOR.services_by_name["KV"]
    needs_tasks = False

    def __init__(self, context: ServerContext) -> None:
        self._context = context
        shortcuts = KVShortcuts(context)
        self.range_shortcut = shortcuts.range
        self.put_shortcut = shortcuts.put
        self.txn_shortcut = shortcuts.txn

    async def range(self, request: pb.RangeRequest, call: Call) -> pb.RangeResponse:
        """Read keys at the current or an older revision."""
        _raise_if_invalid(validate_range(request))
        consistency = Consistency.SERIALIZABLE if request.serializable else Consistency.LINEARIZABLE
        encoded: list[bytes] | None = [] if type(call) is CallInfo else None
        response: pb.RangeResponse = await self._context.read(request, consistency, call, encoded)
        if encoded:
            return cast(pb.RangeResponse, Serialized([response.SerializeToString(), *encoded]))
        return response

    async def put(self, request: pb.PutRequest, call: Call) -> pb.PutResponse:
        """Write a key."""
        _raise_if_invalid(validate_put(request))
        cost = put_cost(request)
        command = Command()
        command.put.CopyFrom(request)  # Faster than Command(put=request).
        if not self._context.machine.has_space(cost):
            await ensure_space(self._context, cost, command, call)
        response: pb.PutResponse = await self._context.replicate(command, call)
        return response

    async def delete_range(
        self, request: pb.DeleteRangeRequest, call: Call
    ) -> pb.DeleteRangeResponse:
        """Delete keys."""
        _raise_if_invalid(validate_delete_range(request))
        command = Command(delete_range=request)
        response: pb.DeleteRangeResponse = await self._context.replicate(command, call)
        return response

    async def txn(self, request: pb.TxnRequest, call: Call) -> pb.TxnResponse:
        """Run a transaction; one without writes is a read."""
        max_txn_ops = self._context.max_txn_ops
        batch = as_write_batch(request) if len(request.success) <= max_txn_ops else None
        if batch is None:
            _raise_if_invalid(validate_txn(request, max_txn_ops))
        if is_read_only(request):
            serializable = all(
                operation.WhichOneof("request") == "request_range"
                and operation.request_range.serializable
                for operation in (*request.success, *request.failure)
            )
            consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
            result: pb.TxnResponse = await self._context.read(request, consistency, call)
            return result
        cost = txn_cost(request) if batch is None else batch_cost(batch)
        command = Command()
        command.txn.CopyFrom(request)
        if cost:
            await ensure_space(self._context, cost, command, call)
        response: pb.TxnResponse = await self._context.replicate(command, call)
        return response

    async def compact(self, request: pb.CompactionRequest, call: Call) -> pb.CompactionResponse:
        """Compact the history; if ``physical``, wait until this member has removed it."""
        command = Command(compaction=request)
        response: pb.CompactionResponse = await self._context.replicate(command, call)
        if request.physical:
            while self._context.machine.compacting:  # noqa: ASYNC110 - the machine has no events
                await asyncio.sleep(COMPACTION_POLL_S)
        return response


def _raise_if_invalid(refusal: Status | None) -> None:
    if refusal is not None:
        raise EtcdError(refusal)


async def ensure_space(
    context: ServerContext, cost_bytes: int, command: Command, call: Call
) -> None:
    """Refuse a command if the alarm NOSPACE is raised, and raise it if the quota is exceeded.

    The alarm stops the writes of all clients, so the command's caller is authorized before.

    Raises:
        EtcdError: NO_SPACE, or the caller has no permission.
        ConsensusError: the alarm could not be replicated.
    """
    machine = context.machine
    has_space = machine.has_space(cost_bytes)
    if has_space and machine.alarms.no_space:
        await context.wait_readable(Consistency.LINEARIZABLE)  # It may be disarmed already.
    if has_space and not machine.alarms.no_space:
        return
    kind = command.WhichOneof("request") or ""
    check = machine.authorizer.check_command
    await context.authenticator.authorize(call, check, kind, getattr(command, kind))
    if not has_space:
        alarm = pb.AlarmRequest(
            action=pb.AlarmRequest.ACTIVATE,
            memberID=context.identity.member_id,
            alarm=pb.NOSPACE,
        )
        await context.replicate(Command(alarm=alarm), None)
    raise EtcdError(NO_SPACE)
