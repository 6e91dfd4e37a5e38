"""The ASGI application that serves a node to clients; see ``consensus.serve.wire`` for its API."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Awaitable, Callable, MutableMapping, Sequence
from http import HTTPStatus
from typing import Any, Final

import attrs

from consensus.errors import ConsensusError, Removed, Stopped
from consensus.node.node import PROPOSE_TIMEOUT_S, Node
from consensus.runtime.logs import get_logger, without_message
from consensus.runtime.supervisor import TaskSupervisor
from consensus.serve.wire import (
    ANSWERED,
    APPLIED,
    CHANGED,
    REQUEST_BYTES_MAX,
    BadRequest,
    decode_changes,
    decode_command,
    encode_error,
    encode_result,
)
from consensus.types import Consistency, NodeStatus

log = get_logger(__name__)

TIMEOUT_S_MAX: Final = 60.0
LEADER_TIMEOUT_S: Final = 1.0
"""Seconds that a command waits for a leader. Then the client tries another member."""

SERVE_STATE_VARIABLE: Final = "RAFTYARD_SERVE_STATE"
"""With the value 1, ``GET /state`` returns a snapshot, so that ``chaos`` can compare members."""

STATE_BYTES_MAX: Final = 16 << 20

Receive = Callable[[], Awaitable[MutableMapping[str, Any]]]
Send = Callable[[MutableMapping[str, Any]], Awaitable[None]]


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
        "members": [
            {**attrs.asdict(member), "context": encode_result(member.context)}
            for member in engine.members
        ],
        "engine": dict(engine.details),
        "notes": list(notes),
    }


class NodeApplication:
    """The ASGI application of one node.

    Args:
        node: started by the caller.
        tasks: background tasks; ``GET /status`` lists those that fail.
    """

    def __init__(self, node: Node, tasks: TaskSupervisor | None = None) -> None:
        self._node = node
        self._tasks = tasks
        self._routes = {
            ("POST", "/propose"): self._propose,
            ("POST", "/query"): self._query,
            ("POST", "/members"): self._change_members,
            ("GET", "/status"): self._status,
            ("GET", "/hash"): self._hash,
        }
        if os.environ.get(SERVE_STATE_VARIABLE) == "1":
            self._routes["GET", "/state"] = self._state

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            return
        status = HTTPStatus.OK
        try:
            route = self._routes.get((scope["method"], scope["path"]))
            if route is None:
                known = ", ".join(f"{method} {path}" for method, path in self._routes)
                status, response = encode_error(BadRequest(f"unknown route; available: {known}"))
                status = HTTPStatus.NOT_FOUND
            else:
                request = await _read_json(receive) if scope["method"] == "POST" else None
                response = await route(request)
        except ConsensusError as error:
            status, response = encode_error(error)
        except Exception as error:  # raised by the machine's query
            log.error("request failed", path=scope["path"], exc_info=without_message(error))
            status, response = encode_error(BadRequest(f"{type(error).__name__}: {error}"))
        headers = [(b"content-type", b"application/json")]
        await send({"type": "http.response.start", "status": int(status), "headers": headers})
        await send({"type": "http.response.body", "body": json.dumps(response).encode()})

    async def _status(self, _: None) -> dict[str, Any]:
        notes = list(self._node.engine.capabilities.notes)
        if self._tasks is not None:
            notes += [f"background task failing: {name}" for name in self._tasks.failing]
        return describe(self._node.status(), notes)

    async def _hash(self, _: None) -> dict[str, Any]:
        index, digest = self._node.state_hash()
        return {"applied_index": index, "hash": digest.hex()}

    async def _state(self, _: None) -> dict[str, Any]:
        snapshot, data = self._node.machine.snapshot(), bytearray()
        try:
            for chunk in snapshot.chunks():
                data += chunk
                if len(data) > STATE_BYTES_MAX:
                    raise BadRequest(f"the state has more than {STATE_BYTES_MAX} bytes")
        finally:
            snapshot.release()
        index = self._node.status().applied_index
        return {"applied_index": index, "snapshot": base64.b64encode(data).decode()}

    async def _propose(self, request: Any) -> dict[str, Any]:
        applied = await self._node.propose(
            decode_command(request), _timeout_s(request), leader_timeout_s=LEADER_TIMEOUT_S
        )
        result = encode_result(applied.result)
        return {
            "outcome": APPLIED,
            "term": applied.term,
            "index": applied.index,
            "result": result,
        }

    async def _query(self, request: Any) -> dict[str, Any]:
        query = decode_command(request)
        try:
            consistency = Consistency(request.get("consistency", Consistency.LINEARIZABLE.value))
        except ValueError:
            names = ", ".join(known.value for known in Consistency)
            raise BadRequest(f"'consistency' must be one of: {names}") from None
        result = await self._node.query(query, consistency, _timeout_s(request))
        return {"outcome": ANSWERED, "result": encode_result(result)}

    async def _change_members(self, request: Any) -> dict[str, Any]:
        changes, timeout_s = decode_changes(request), _timeout_s(request)
        if self._node.status().removed:
            raise Stopped("this member was removed from the group")
        try:
            await self._node.change_membership(changes, timeout_s)
        except Removed as error:
            log.info("a client removed this member", reason=str(error))
        return {"outcome": CHANGED}


def _timeout_s(request: Any) -> float:
    timeout_s = request.get("timeout_s", PROPOSE_TIMEOUT_S)
    if not isinstance(timeout_s, int | float) or not 0 < timeout_s <= TIMEOUT_S_MAX:
        raise BadRequest(f"'timeout_s' must be a number of seconds, at most {TIMEOUT_S_MAX:g}")
    return float(timeout_s)


async def _read_json(receive: Receive) -> Any:
    data = bytearray()
    more = True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            raise BadRequest("the client disconnected")
        data += message.get("body", b"")
        if len(data) > REQUEST_BYTES_MAX:
            raise BadRequest(f"a request may have {REQUEST_BYTES_MAX} bytes")
        more = message.get("more_body", False)
    try:
        return json.loads(bytes(data))
    except (ValueError, RecursionError) as error:
        raise BadRequest(f"the body is not JSON: {error}") from None
