"""Remembers refused connections, so that the status can tell a refused peer from a stopped one."""

from __future__ import annotations

import time
from typing import Final, NamedTuple

from consensus.types import NodeId

VALID_S: Final = 3.0
"""A peer that runs is refused again within this time, at an election timeout of one second."""
PEERS_MAX: Final = 128
CHARACTERS_MAX: Final = 1024


class Refusal(NamedTuple):
    """Why a handshake has failed, and whether the two members belong to different groups."""

    reason: str
    is_other_group: bool = False
    is_certain: bool = True
    """False if a TLS connection has only ended. A proxy ends it too if its member is down."""


class RefusedPeers:
    """The peers whose latest connection this member has refused. Strangers choose the texts."""

    def __init__(self, valid_s: float) -> None:
        self._valid_s = valid_s
        self._refusals: dict[NodeId, tuple[float, Refusal]] = {}

    def note(self, peer: NodeId, reason: str, is_other_group: bool) -> None:
        """Note the answer to a peer; ``reason`` is empty if the peer was accepted."""
        peer = peer[:CHARACTERS_MAX]
        self._refusals.pop(peer, None)
        if not reason:
            return
        if len(self._refusals) >= PEERS_MAX:
            del self._refusals[next(iter(self._refusals))]
        self._refusals[peer] = time.monotonic(), Refusal(reason[:CHARACTERS_MAX], is_other_group)

    def recent(self) -> dict[NodeId, Refusal]:
        """Return the refusals of the peers that still try to connect."""
        since_s = time.monotonic() - self._valid_s
        return {peer: refusal for peer, (at_s, refusal) in self._refusals.items() if at_s > since_s}
