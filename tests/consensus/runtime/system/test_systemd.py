"""Messages to systemd of a service of ``Type=notify``."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from pathlib import Path

import pytest

from consensus.runtime.system import systemd
from consensus.runtime.system.systemd import ServiceNotifier


@pytest.mark.parametrize("abstract", [False, True])
def test_states_reach_both_kinds_of_sockets(tmp_path: Path, abstract: bool) -> None:
    name = f"raftyard-test-{os.getpid()}" if abstract else str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(f"\0{name}" if abstract else name)
        manager.settimeout(5)
        notifier = ServiceNotifier({"NOTIFY_SOCKET": f"@{name}" if abstract else name})
        notifier.ready("Serving")
        notifier.stopping()
        assert manager.recv(100) == b"READY=1\nSTATUS=Serving"
        assert manager.recv(100).startswith(b"STOPPING=1\n")


@pytest.mark.parametrize("address", ["", "/does/not/exist", "no path", "@"])
async def test_a_missing_manager_is_ignored(address: str) -> None:
    notifier = ServiceNotifier({"NOTIFY_SOCKET": address, "WATCHDOG_USEC": "1000"})
    notifier.ready("Serving")
    # With an address it keeps trying, here once in each half millisecond.
    with pytest.raises(TimeoutError) if address else contextlib.nullcontext():
        async with asyncio.timeout(0.05):
            await notifier.run()


async def test_states_are_sent_again_after_a_full_queue(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.setblocking(False)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as other:
            other.setblocking(False)
            with pytest.raises(BlockingIOError):
                while True:
                    other.sendto(b"x", path)
        notifier = ServiceNotifier({"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "20000"})
        notifier.ready("Serving")
        running = asyncio.create_task(notifier.run())
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(10):
            while not (await loop.sock_recv(manager, 100)).startswith(b"READY=1"):
                pass
            assert await loop.sock_recv(manager, 100) == b"WATCHDOG=1"
        running.cancel()


async def test_the_watchdog_of_another_process_is_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(systemd, "INTERVAL_S", 0.01)
    monkeypatch.setattr(systemd, "EXTEND_AFTER_S", 0.0)
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.setblocking(False)
        settings = {"NOTIFY_SOCKET": path, "WATCHDOG_USEC": "20000", "WATCHDOG_PID": "1"}
        notifier = ServiceNotifier(settings)
        running = asyncio.create_task(notifier.run())
        loop = asyncio.get_running_loop()
        async with asyncio.timeout(10):
            assert (await loop.sock_recv(manager, 100)).startswith(b"EXTEND_TIMEOUT_USEC=")
            notifier.ready("Serving")
            while not (await loop.sock_recv(manager, 100)).startswith(b"READY=1"):
                pass
        for _ in range(5):
            await asyncio.sleep(0.01)
        with pytest.raises(BlockingIOError):
            manager.recv(100)
        running.cancel()
