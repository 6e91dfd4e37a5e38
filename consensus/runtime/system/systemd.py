"""Reports the state of a service of ``Type=notify`` to systemd, like ``sd_notify``.

Nothing is sent without ``NOTIFY_SOCKET`` in the environment. Failures to send are ignored, except
that messages are sent again if systemd's queue was full.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
from collections.abc import Mapping
from typing import Final

EXTEND_AFTER_S: Final = 15.0
EXTEND_S: Final = 30
"""If a start takes longer than ``EXTEND_AFTER_S``, each message asks for this time, in seconds."""

INTERVAL_S: Final = 5.0  # maximum time in seconds between messages


class ServiceNotifier:
    """Sends messages to systemd, as the variables of its environment say."""

    def __init__(self, environment: Mapping[str, str] = os.environ) -> None:
        address = environment.get("NOTIFY_SOCKET", "")
        # Abstract addresses begin with a zero byte, for which "@" is written.
        self._address = "\0" + address[1:] if address.startswith("@") else address
        self._watchdog_s = _watchdog_s(environment) if address else 0.0
        self._unsent: list[str] = []
        self._ready = self._is_stopping = False
        self._status = ""

    @property
    def is_used(self) -> bool:
        """Whether systemd waits for the messages."""
        return bool(self._address)

    def set_status(self, status: str) -> None:
        """Say what the service does or waits for, if that has changed and it is not stopping."""
        if status != self._status and not self._is_stopping:
            self._status = status
            self._notify(f"STATUS={' '.join(status.split())}")

    def ready(self, status: str) -> None:
        self._ready, self._status = True, status
        self._notify(f"READY=1\nSTATUS={' '.join(status.split())}")

    def stopping(self, status: str = "Stopping") -> None:
        self._is_stopping = True
        self._notify(f"STOPPING=1\nSTATUS={' '.join(status.split())}")

    async def run(self) -> None:
        """Until cancelled, request time while the service starts, then trigger the watchdog."""
        clock = asyncio.get_running_loop().time
        began_s = clock()
        interval_s = min(self._watchdog_s / 2 or INTERVAL_S, INTERVAL_S)
        while self._address:
            await asyncio.sleep(interval_s)
            self._send_unsent()
            if self._ready:
                if self._watchdog_s:
                    self._send("WATCHDOG=1")
            elif clock() - began_s >= EXTEND_AFTER_S:
                self._send(f"EXTEND_TIMEOUT_USEC={EXTEND_S * 1_000_000}")

    def _notify(self, state: str) -> None:
        self._unsent.append(state)
        self._send_unsent()

    def _send_unsent(self) -> None:
        while self._unsent and self._send(self._unsent[0]):
            del self._unsent[0]

    def _send(self, state: str) -> bool:
        """Send a message; return False if it must be sent again."""
        if not self._address:
            return True
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
                systemd.setblocking(False)
                systemd.sendto(state.encode(), self._address)
        except OSError as error:
            return error.errno not in (errno.EAGAIN, errno.ENOBUFS, errno.EMFILE, errno.ENFILE)
        return True


def _watchdog_s(environment: Mapping[str, str]) -> float:
    """Return the timeout of the watchdog in seconds; 0 if it does not watch this process."""
    if environment.get("WATCHDOG_PID", str(os.getpid())) != str(os.getpid()):
        return 0.0
    text = environment.get("WATCHDOG_USEC", "")
    return int(text) / 1_000_000 if text.isdecimal() else 0.0
