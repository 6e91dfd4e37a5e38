"""The HTTP API of the client port; docs/HTTP.md describes it."""

from __future__ import annotations

import base64
import os
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from typing import Any, Final

import attrs

from consensus.errors import CommandFailed, FeatureUnavailable, QueueFull, Refused, Stopped
from consensus.group import headers
from consensus.hosting.monitoring import MonitoringApplication
from consensus.hosting.routing import Response
from consensus.hosting.runner import Runner
from consensus.machines.results import ErrorResult, raise_error
from consensus.node.node import PROPOSE_TIMEOUT_S, Node
from consensus.remote.wire import (
    ANSWERED,
    APPLIED,
    CHANGED,
    BadRequest,
    decode_changes,
    decode_command,
    encode_result,
)
from consensus.types import Consistency, NodeStatus

TIMEOUT_S_MAX: Final = 60.0
LEADER_TIMEOUT_S: Final = 1.0
"""Seconds that a command waits for a leader. Then the client tries another member."""

SERVE_STATE_VARIABLE: Final = "RAFTYARD_SERVE_STATE"
"""With the value 1, ``GET /state`` returns a snapshot, so that ``chaos`` can compare members."""

STATE_BYTES_MAX: Final = 16 << 20

OPERATION_TIMEOUT_S_MAX: Final = 24 * 3600.0
BACKUPS_MAX: Final = 2
"""Backups that one member sends at the same time. Each holds a copy of the state."""


def describe(status: NodeStatus, notes: Sequence[str] = ()) -> dict[str, Any]:
    """Return a node's status as JSON values."""
    engine = status.engine
    return {
        "name": engine.node_id,
        "role": engine.role.value,
        "term": engine.term,
        "leader": engine.leader,
        "has_quorum": engine.has_quorum,
        "commit_index": engine.commit_index,
        "applied_index": status.applied_index,
        "pending_proposals": status.pending_proposals,
        "halted": status.halted,
        "problems": list(status.problems),
        "members": [
            {**attrs.asdict(member), "context": encode_result(member.context)}
            for member in engine.members
        ],
        "engine": dict(engine.details),
        "notes": list(notes),
    }


class ClientApplication(MonitoringApplication):
    """The ASGI application of a member's client port."""

    def __init__(self, runner: Runner) -> None:
        super().__init__(runner, shows_problems=True)
        self._backups = 0
        self.routes = {
            ("POST", "/propose"): self._propose,
            ("POST", "/query"): self._query,
            ("POST", "/members"): self._change_members,
            ("GET", "/status"): self._status,
            ("GET", "/hash"): self._hash,
            ("POST", "/backup"): self._backup,
            ("POST", "/snapshot"): self._snapshot,
            ("POST", "/leader"): self._transfer_leadership,
            ("POST", "/rebuild"): self._rebuild,
            **self.routes,
        }
        if os.environ.get(SERVE_STATE_VARIABLE) == "1":
            self.routes["GET", "/state"] = self._state

    @property
    def _node(self) -> Node:
        return self._runner.node

    async def _status(self, _: None) -> dict[str, Any]:
        return describe(self._runner.status(), self._node.engine.capabilities.notes)

    async def _hash(self, _: None) -> dict[str, Any]:
        index, digest = self._node.state_hash()
        return {"applied_index": index, "hash": digest.hex()}

    async def _state(self, _: None) -> dict[str, Any]:
        position, snapshot = await self._node.take_snapshot()
        data = bytearray()
        try:
            for chunk in snapshot.chunks():
                data += chunk
                if len(data) > STATE_BYTES_MAX:
                    raise BadRequest(f"the state has more than {STATE_BYTES_MAX} bytes")
        finally:
            snapshot.release()
        return {"applied_index": position.index, "snapshot": base64.b64encode(data).decode()}

    async def _propose(self, request: Any) -> dict[str, Any]:
        command, timeout_s = decode_command(request), _timeout_s(request)
        if (key := request.get("idempotency_key")) is not None:
            command = await self._with_key(key, command)
        applied = await self._node.propose(command, timeout_s, leader_timeout_s=LEADER_TIMEOUT_S)
        if key is not None and type(applied.result) is ErrorResult:
            with suppress(Refused, CommandFailed):
                raise_error(applied.result)  # OutcomeUnknown if the first result was not kept
        result = encode_result(applied.result)
        return {
            "outcome": APPLIED,
            "term": applied.term,
            "index": applied.index,
            "result": result,
        }

    async def _with_key(self, key: object, command: bytes) -> bytes:
        if not isinstance(key, str) or not key or self._node.group is None:
            raise BadRequest("'idempotency_key' must be a text, and needs a MethodMachine")
        if await self._runner.link.deduplication_clock_ms(LEADER_TIMEOUT_S) is None:
            raise FeatureUnavailable("'idempotency_key' needs a leader, and 0.2.0 on all members")
        return headers.keyed(key, command)

    async def _query(self, request: Any) -> dict[str, Any]:
        query = decode_command(request)
        result = await self._runner.link.query(query, _consistency(request), _timeout_s(request))
        return {"outcome": ANSWERED, "result": encode_result(result)}

    async def _change_members(self, request: Any) -> dict[str, Any]:
        changes, timeout_s = decode_changes(request), _timeout_s(request)
        if self._runner.status().removed:
            raise Stopped("this member was removed from the group")
        await self._operations.change_membership(changes, timeout_s)
        return {"outcome": CHANGED}

    async def _backup(self, request: Any) -> Response:
        timeout_s = _timeout_s(request, OPERATION_TIMEOUT_S_MAX)
        blocks = self._backup_blocks(_consistency(request), timeout_s)
        return Response(await anext(blocks), b"application/octet-stream", rest=blocks)

    async def _backup_blocks(
        self, consistency: Consistency, timeout_s: float
    ) -> AsyncGenerator[bytes, None]:
        if self._backups >= BACKUPS_MAX:
            raise QueueFull(f"this member is sending {BACKUPS_MAX} backups already")
        self._backups += 1
        try:
            async with aclosing(self._operations.backup_blocks(consistency, timeout_s)) as blocks:
                async for block in blocks:
                    yield block
        finally:
            self._backups -= 1

    async def _snapshot(self, request: Any) -> dict[str, Any]:
        index = await self._operations.save_snapshot(_timeout_s(request, OPERATION_TIMEOUT_S_MAX))
        return {"outcome": CHANGED, "index": index}

    async def _transfer_leadership(self, request: Any) -> dict[str, Any]:
        timeout_s = _timeout_s(request, OPERATION_TIMEOUT_S_MAX)
        if not isinstance(target := request.get("target"), str | None):
            raise BadRequest("'target' must be the name of a member")
        leader = await self._operations.transfer_leadership(target, timeout_s)
        return {"outcome": CHANGED, "leader": leader}

    async def _rebuild(self, request: Any) -> dict[str, Any]:
        await self._operations.rebuild(_timeout_s(request, OPERATION_TIMEOUT_S_MAX))
        return {"outcome": CHANGED}


def _consistency(request: Any) -> Consistency:
    try:
        return Consistency(request.get("consistency", Consistency.LINEARIZABLE.value))
    except ValueError:
        names = ", ".join(known.value for known in Consistency)
        raise BadRequest(f"'consistency' must be one of: {names}") from None


def _timeout_s(request: Any, limit_s: float = TIMEOUT_S_MAX) -> float:
    if not isinstance(request, dict):
        raise BadRequest("the body must be a JSON object")
    timeout_s = request.get("timeout_s", PROPOSE_TIMEOUT_S)
    if not isinstance(timeout_s, int | float) or not 0 < timeout_s <= limit_s:
        raise BadRequest(f"'timeout_s' must be a number of seconds, at most {limit_s:g}")
    return float(timeout_s)
