"""Detects connections whose other end has disappeared without closing them.

TCP alone takes 15 minutes to give up on a dead host, and after a partition it waits for up to two
minutes before it sends again. So the receiver of messages returns receipts while data arrives, and
the sender pings if it has sent nothing else since its last check. Receipts also cover proxies,
which acknowledge packets themselves, and long messages, behind which a ping would wait.

A connection without receipts stays in use until a new one is open. Its peer may only be busy, and
then no message is lost.

A frame's length has no checksum. If it is damaged, the receiver waits for data that was never sent.
So a receipt says where the incomplete frame ends, and the sender compares that with what it wrote.
"""

from __future__ import annotations

import asyncio
import math
from typing import Final

from consensus.transport.codec import BadFrame
from consensus.transport.frames import SocketWriter
from consensus.transport.streams import read_envelope

RECEIPT_BYTES_MAX: Final = 1024

SILENCE_ELECTIONS: Final = 1.5
"""Election timeouts without a receipt after which a connection is replaced."""

SILENCE_MIN_S: Final = 1.0

CHECKS_PER_SILENCE: Final = 4
"""When traffic stops, the second check pings. With fewer checks, its receipt could be too late."""

CHECKS_PER_SAMPLE: Final = 16
"""Even a busy connection is pinged this often, to measure the round trip time for the metrics."""

CLOSE_AFTER_SILENCES: Final = 6
"""The system closes a connection whose packets are not acknowledged for this multiple."""

REPEATED_HANGS: Final = 3
SILENCES_BETWEEN_HANGS: Final = 4
"""A path is faulty after so many hangs in a row, each within this many silences of the last."""


def silence_s(election_timeout_s: float) -> float:
    """Return the time without receipts after which a connection is replaced."""
    return max(SILENCE_MIN_S, SILENCE_ELECTIONS * election_timeout_s)


class Hangs:
    """Counts the incoming connections that one peer has replaced because they had hung.

    A path that drops large packets still passes handshakes, heartbeats and reports. The peer then
    looks healthy, although none of its large commands arrives.
    """

    def __init__(self, silence_s: float) -> None:
        self._silence_s = silence_s
        self._count = 0
        self._last_s = -math.inf

    def note_replacement(self, received_s: float, now_s: float) -> None:
        """Note a new connection next to an open one, whose last data arrived at ``received_s``.

        It does not count if data has just arrived, as after a pause of this process. Attempts that
        arrive together after a partition count once.
        """
        if now_s - max(received_s, self._last_s) > self._silence_s / 2:
            self._count, self._last_s = self._in_a_row(now_s) + 1, now_s

    def are_repeated(self, now_s: float) -> bool:
        return self._in_a_row(now_s) >= REPEATED_HANGS

    def _in_a_row(self, now_s: float) -> int:
        return self._count if now_s - self._last_s < SILENCES_BETWEEN_HANGS * self._silence_s else 0


class Receipts:
    """Reads the receipts of an outgoing connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: SocketWriter) -> None:
        self.unanswered_checks = 0
        """Counted instead of time, so that a pause of this process does not count as silence."""
        self.ended = asyncio.create_task(self._read(reader, writer))
        """Done when the connection has ended, or must end; the result describes any damage."""

    @property
    def is_silent(self) -> bool:
        return self.unanswered_checks >= CHECKS_PER_SILENCE

    async def _read(self, reader: asyncio.StreamReader, writer: SocketWriter) -> str:
        try:
            while True:
                receipt = await read_envelope(reader, RECEIPT_BYTES_MAX)
                if receipt.frame_end > writer.written_bytes:
                    return "the peer has received a frame with a damaged length"
                self.unanswered_checks = 0
        except BadFrame as error:
            return str(error)
        except (OSError, asyncio.IncompleteReadError) as error:
            error.__traceback__ = None  # see ``ClosedTransport``
            return ""
