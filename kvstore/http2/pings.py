"""Answers the PING frames of a client.

To size its flow control windows, grpc-go sends a PING with each response that it receives while no
such PING is unanswered. With few callers, this doubles the system calls of both sides. These PINGs
are therefore answered late, unless the windows limit the responses. Keepalive PINGs have another
payload and are answered at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from kvstore.http2 import frames

WINDOW_PROBE: Final = bytes([2, 4, 16, 16, 9, 14, 7, 7])
PROBE_DELAY_S: Final = 0.1
PROMPT_PROBES: Final = 16
"""Probes that are answered at once after a response did not fit; each may double the windows."""


class PingAnswers:
    """The answers of one connection, which ``write`` sends."""

    def __init__(self, write: Callable[[bytes], None]) -> None:
        self._write = write
        self._prompt_probes = 0
        self._timer: asyncio.TimerHandle | None = None

    def answer(self, payload: bytes) -> None:
        """Answer a PING now or later."""
        if payload != WINDOW_PROBE or self._timer is not None:
            self._send(payload)
        elif self._prompt_probes:
            self._prompt_probes -= 1
            self._send(payload)
        else:
            self._timer = asyncio.get_running_loop().call_later(PROBE_DELAY_S, self._send_delayed)

    def need_window(self) -> None:
        """Let the client enlarge its windows, because a response does not fit into them."""
        self._prompt_probes = PROMPT_PROBES
        self._send_delayed()

    def _send_delayed(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._send(WINDOW_PROBE)

    def _send(self, payload: bytes) -> None:
        self._write(frames.frame(frames.PING, frames.ACK, 0, payload))
