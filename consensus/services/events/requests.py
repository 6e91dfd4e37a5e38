"""The member's side of named consumers: admits their commands, and answers their polls."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any, Final

from consensus.errors import EventsCompacted
from consensus.services.events.consumers import (
    CONSUMERS,
    PREFIX,
    decode_command,
    encode_command,
)
from consensus.services.events.history import describe_missed
from consensus.services.events.kinds import EventJudge
from consensus.services.names import current_name

if TYPE_CHECKING:
    from consensus.member.node import Node

EVENTS_PER_POLL: Final = 256
POLL_CHARACTERS: Final = 1024 * 1024
"""An answer takes no further event once its events have this size."""


def prepare_command(node: Node, command: bytes) -> bytes:
    """Like ``Node.prepare_command``; it also accepts the commands of consumers."""
    header, rest = node.group.attachment.split_headers(command)
    if not rest.startswith(PREFIX):
        return node.prepare_command(command)
    call = decode_command(rest.removeprefix(PREFIX))
    machine = _own_name(node, call.arguments["machine"])  # refuses an unknown machine
    call.arguments["machine"] = node.group.logged_name(machine)
    return header + encode_command(call.method, **call.arguments)


def describe(node: Node, machine: str) -> dict[str, Any]:
    """Return the name of a machine in the log, and its consumers."""
    machine, history = _own_name(node, machine), node.group.machine.events
    consumers = {
        name: {
            "position": state.position,
            "pending": history.count_after(machine, state.position),
            "missed": state.missed,
            "owner": state.owner if state.expires_ms > node.clock_ms() else None,
        }
        for name, state in history.consumers(machine).items()
    }
    return {"machine": node.group.logged_name(machine), "consumers": consumers}


async def wait_until_free(node: Node, machine: str, name: str) -> None:
    """Return when no process owns a consumer, or when the owner's claim has expired."""
    machine, group = _own_name(node, machine), node.group
    async with group.event_service.standbys.setdefault((machine, name), asyncio.Lock()):
        while (state := group.machine.events.consumers(machine).get(name)) and state.owner:
            node.check_state()
            if (left_ms := state.expires_ms - node.clock_ms()) <= 0:
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(left_ms / 1000, 1)):  # a test's clock can jump
                    await group.wait_set(group.machine.changes[CONSUMERS])


async def next_events(
    node: Node, machine: str, name: str, owner: str, after: int
) -> list[tuple[int, str, str]]:
    """Wait for events after a position; return their positions, texts and IDs.

    The result is empty if ``owner`` has lost the consumer.

    Raises:
        EventsCompacted: the next event was dropped.
    """
    machine, group = _own_name(node, machine), node.group
    state = group.machine.events.consumers(machine).get(name)
    if state is None or state.owner != owner or state.missed:
        await node.read_index()  # this member may be behind
    while True:
        history = group.machine.events
        state = history.consumers(machine).get(name)
        if state is None or (state.owner, state.group) != (owner, group.machine.time.group_id):
            return []
        if state.missed:
            raise EventsCompacted(describe_missed(machine, name, state.missed).text)
        found, size = [], 0
        for position, text in history.read(machine, max(after, state.position), EVENTS_PER_POLL):
            found.append((position, text, history.event_id(machine, position)))
            if (size := size + len(text)) >= POLL_CHARACTERS:
                break
        if found:
            return found
        await group.wait_emitted(machine)


async def next_judged_events(
    node: Node, machine: str, kinds: list[list[str]], name: str, owner: str, after: int
) -> list[tuple[int, str, str, bool | None]]:
    """Like ``next_events``, with the result of ``EventJudge.belongs`` for each event."""
    found = await next_events(node, machine, name, owner, after)
    adapter = node.group.router.with_methods.get(_own_name(node, machine))
    if adapter is None:
        return [(*each, None) for each in found]
    judge = EventJudge(adapter.table.codec, kinds)
    return [(*each, judge.belongs(each[1])) for each in found]


def _own_name(node: Node, name: str) -> str:
    """Return this member's name for a machine; a running consumer may use the former one."""
    node.group.event_position()  # refuses a machine without events
    return node.group.attachment.resolve(name and (current_name(node.group.router, name) or name))
