"""Network namespaces that end with this process, and leave the machine's network unchanged."""

from __future__ import annotations

import asyncio
import functools
import os
import shutil
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

PROGRAMS: Final = ("ip", "nsenter", "unshare", "mount")
COMMAND_TIMEOUT_S: Final = 60.0


@functools.cache
def unavailable_reason() -> str:
    """Return why members cannot run in network namespaces here; empty if they can."""
    if missing := [program for program in PROGRAMS if shutil.which(program) is None]:
        return f"{', '.join(missing)} not on PATH; Debian: apt-get install iproute2 util-linux"
    script = "ip link add v0 type veth peer name v1 && ip rule add blackhole"
    try:
        _run(["unshare", "--net", "--mount", "sh", "-c", script])
    except OSError as error:
        return f"they need root, or CAP_SYS_ADMIN and CAP_NET_ADMIN: {error}"
    return ""


class NetworkNamespace:
    """A thread in a new namespace. The sockets and processes that it creates are in it, too.

    Raises:
        OSError: this process lacks the privileges.
    """

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "network namespace")
        self.thread_id = self._thread.submit(_unshare).result()

    @property
    def path(self) -> str:
        """The file that ``nsenter`` takes."""
        return f"/proc/{os.getpid()}/task/{self.thread_id}/ns/net"

    async def call[T](self, function: Callable[[], T]) -> T:
        return await asyncio.wrap_future(self._thread.submit(function))

    async def ip(self, *commands: str) -> None:
        """Run commands of the program ``ip``."""
        await self.call(lambda: _run(["ip", "-batch", "-"], "\n".join(commands) + "\n"))

    def close(self) -> None:
        self._thread.shutdown(wait=False)


def _unshare() -> int:
    try:
        os.unshare(os.CLONE_NEWNET)
    except OSError as error:
        raise OSError(error.errno, f"cannot create a network namespace: {error.strerror}") from None
    return threading.get_native_id()


def _run(command: list[str], text: str = "") -> None:
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S
    )
    if done.returncode:
        raise OSError(" ".join(done.stderr.split()))
