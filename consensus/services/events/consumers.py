"""Named consumers of events: their replicated positions, and the commands that change them.

Such a command is logged as a call of the machine ``$consumers``, which the group applies itself.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import attrs

from consensus.errors import InvalidCommand
from consensus.machines.signatures.encoding import Call, decode_call, encode_call

CONSUMERS: Final = "$consumers"
PREFIX: Final = f"{CONSUMERS} ".encode()
CONSUMERS_MAX: Final = 100
"""Consumers of one machine."""
TEXT_CHARACTERS_MAX: Final = 256
PRESENT: Final = 2**63 - 1
"""The position of a ``move`` that passes all events so far."""
_MOVED: Final = "moved"
"""In place of a group's identity, which it never equals."""

_ARGUMENTS: Final[Mapping[str, Mapping[str, type]]] = {
    "claim": {"owner": str, "ttl_ms": int},
    "advance": {"owner": str, "position": int},
    "skip": {"owner": str},
    "release": {"owner": str},
    "remove": {},
    "create": {},
    "move": {"position": int},
}
"""The arguments of each command, besides ``machine`` and ``name``."""


@attrs.frozen(slots=True)
class ConsumerState:
    """The progress of a consumer, and the process that may handle its events.

    Args:
        position: of the last event that was handled.
        missed: how many unhandled events were dropped.
        owner: names the process; empty if there is none.
        expires_ms: the time from which another process can claim the consumer.
        ttl_ms: how long each command of the owner renews its claim.
        group: the identity of the group at the claim. A restore ends the claim, because the owner
            may report positions of events that the restored group never had.
    """

    position: int
    missed: int = 0
    owner: str = ""
    expires_ms: int = 0
    ttl_ms: int = 0
    group: str = ""

    def moved(self, position: int) -> ConsumerState:
        """Return the state after a move.

        The owner can no longer store a position, so it claims the consumer again. Until then, or
        until its claim expires, no other process gets events.
        """
        return attrs.evolve(self, position=position, missed=0, group=_MOVED)

    def after(self, call: Call, now_ms: int, group: str) -> ConsumerState | None:
        """Return the state after a command of a process, or None if the command is refused."""
        arguments = call.arguments
        is_owner = arguments["owner"] == self.owner
        if call.method == "claim" and (is_owner or not self.owner or self.expires_ms <= now_ms):
            owner, ttl_ms = arguments["owner"], arguments["ttl_ms"]
            return ConsumerState(self.position, self.missed, owner, now_ms + ttl_ms, ttl_ms, group)
        if call.method == "advance" and is_owner and group == self.group:
            position = max(self.position, arguments["position"])
            return attrs.evolve(self, position=position, expires_ms=now_ms + self.ttl_ms)
        if call.method == "release" and is_owner:
            return ConsumerState(self.position, self.missed)
        return None


def logged_position(after: int | str) -> int:
    """Return the ``position`` of a ``move`` for a user's value, or raise ``ValueError``."""
    if after in ("oldest", "now"):
        return PRESENT if after == "now" else 0
    if type(after) is not int or not 0 <= after < PRESENT:
        raise ValueError(f'{after!r} is not the position of an event, "now" or "oldest"')
    return after


def encode_command(method: str, machine: str, name: str, **arguments: Any) -> bytes:
    """Return a command for the consumer ``name`` of a machine, as it is logged."""
    return PREFIX + encode_call(
        method, {"machine": machine, "name": name, **arguments}, checked=True
    )


def decode_command(command: bytes) -> Call:
    """Return the call in a command without its prefix.

    Raises:
        InvalidCommand: it is not a command of a consumer.
    """
    call = decode_call(command)
    types = {name: type(value) for name, value in call.arguments.items()}
    known = _ARGUMENTS.get(call.method)
    if known is None or types != {"machine": str, "name": str, **known}:
        raise InvalidCommand(f"{call.method!r} with these arguments is no command of a consumer")
    for name, value in call.arguments.items():
        if not (
            0 < len(value) <= TEXT_CHARACTERS_MAX if type(value) is str else 0 <= value < 2**63
        ):
            raise InvalidCommand(f"the {name} of a consumer is empty, negative or too large")
    return call
