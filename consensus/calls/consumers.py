"""The member's side of named consumers: admits their commands, and answers their polls."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Any, Final

from consensus.errors import EventsCompacted, FeatureUnavailable
from consensus.group import headers
from consensus.group.consumers import CONSUMERS, PREFIX, decode_command, encode_command
from consensus.group.events import describe_missed
from consensus.node.node import Node

EVENTS_PER_POLL: Final = 256
POLL_CHARACTERS: Final = 1024 * 1024
"""An answer takes no further event once its events have this size."""
NEEDS_UPGRADE: Final = "named consumers need release 0.3.0 on all members"


def prepare_command(node: Node, command: bytes) -> bytes:
    """Like ``Node.prepare_command``; it also accepts the commands of consumers."""
    if not node.group.deduplicates:
        return node.prepare_command(command)
    header, rest = headers.split(command)
    if not rest.startswith(PREFIX):
        return node.prepare_command(command)
    call = decode_command(rest.removeprefix(PREFIX))
    _logged_name(node, call.arguments["machine"])  # refuses an unknown machine
    is_used = node.group.machine.events.consumers(call.arguments["machine"])
    if not (is_used or node.group.members_are_current()):
        raise FeatureUnavailable(NEEDS_UPGRADE)
    return header + encode_command(call.method, **call.arguments)


def describe(node: Node, machine: str) -> dict[str, Any]:
    """Return the name of a machine in the log, its consumers, and whether it can have any."""
    machine, history = _logged_name(node, machine), node.group.machine.events
    consumers = {
        name: {
            "position": state.position,
            "pending": history.count_after(machine, state.position),
            "missed": state.missed,
            "owner": state.owner if state.expires_ms > node.clock_ms() else None,
        }
        for name, state in history.consumers(machine).items()
    }
    return {"machine": machine, "consumers": consumers, "ready": node.group.members_are_current()}


async def wait_until_free(node: Node, machine: str, name: str) -> None:
    """Return when no process owns a consumer, or when the owner's claim has expired."""
    machine, group = _logged_name(node, machine), node.group
    while (state := group.machine.events.consumers(machine).get(name)) and state.owner:
        node.check_state()
        if (left_ms := state.expires_ms - node.clock_ms()) <= 0:
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(left_ms / 1000, 1)):  # the clock of a test can jump
                await group.machine.changes[CONSUMERS].wait()


async def next_events(
    node: Node, machine: str, name: str, owner: str, after: int
) -> list[tuple[int, str, str]]:
    """Wait for events after a position; return their positions, texts and IDs.

    The result is empty if ``owner`` has lost the consumer.

    Raises:
        EventsCompacted: the next event was dropped.
    """
    machine, group = _logged_name(node, machine), node.group
    state = group.machine.events.consumers(machine).get(name)
    if state is None or state.owner != owner or state.missed:
        await node.read_index()  # this member may be behind
    while True:
        index, history = group.machine.applied_index, group.machine.events
        state = history.consumers(machine).get(name)
        if state is None or (state.owner, state.group) != (owner, group.machine.time.group_id):
            return []
        if state.missed:
            raise EventsCompacted(describe_missed(machine, name, state.missed))
        found, size = [], 0
        for position, text in history.read(machine, max(after, state.position), EVENTS_PER_POLL):
            found.append((position, text, history.event_id(machine, position)))
            if (size := size + len(text)) >= POLL_CHARACTERS:
                break
        if found:
            return found
        await group.wait_changed(machine, index)


def _logged_name(node: Node, name: str) -> str:
    node.group.event_position()  # refuses a machine without events
    return node.group._resolve(name)
