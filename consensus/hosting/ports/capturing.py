"""The route with which ``raftyard diff`` reads the states of all members at one index."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator
from typing import Final

from consensus.calls.member.link import NodeLink
from consensus.client.wire import BadRequest
from consensus.hosting.ports.routing import Request, Response
from consensus.member.node import Node
from consensus.statemachine import releasing

AHEAD_MS_MAX: Final = 60_000


async def capture_state(link: NodeLink, request: Request) -> Response:
    """Download the state as it is just before a given time, for ``raftyard diff``.

    Body: ``time_ms``, in the group's time, and at most a minute in the future

    Response: one line with the index of that state, followed by its snapshot
    """
    node = link.node
    time_ms = request.get("time_ms")
    if type(time_ms) is not int or not 0 <= time_ms <= node.date_ms() + AHEAD_MS_MAX:
        raise BadRequest("'time_ms' must be a time of the group, at most a minute from now")
    node.check_inspectable()
    blocks = _blocks(node, time_ms - node.group.time.offset_ms)
    return Response(await anext(blocks), b"application/octet-stream", rest=blocks)


async def _blocks(node: Node, clock_ms: int) -> AsyncGenerator[bytes]:
    index, snapshot = await node.group.machine.capture.at(clock_ms)
    with releasing(snapshot):
        yield b"%d\n" % index
        for chunk in snapshot.chunks():
            yield chunk
            await asyncio.sleep(0)
