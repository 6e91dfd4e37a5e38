"""A server continues when its log cannot be written, and logs again later."""

from __future__ import annotations

import json
import os
import select
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.clusters import Cluster, Program, healthy
from tests.disks import fill, small_disk
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

PIPE_FILLER = b"." * 4095 + b"\n"


@contextmanager
def running(
    directory: Path, flags: Sequence[str] = (), **how: Any
) -> Iterator[subprocess.Popen[bytes]]:
    """Run one member, and yield its process when it is healthy."""
    cluster = Cluster(Program.kvstore(), directory, size=1, flags=flags)
    (member,) = cluster.members
    how = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL, **how}
    member.process = subprocess.Popen(cluster.command(member), **how)
    try:
        wait_until_sync(lambda: healthy(member.client) or not member.running, 60)
        assert member.running
        yield member.process
    finally:
        cluster.stop()


def notices(lines: Sequence[str]) -> list[int]:
    """Return the numbers of lost lines that were reported."""
    events = [json.loads(line) for line in lines if line.startswith("{")]
    return [event["lines"] for event in events if "log lines were lost" in event["msg"]]


def test_rotation_and_the_fields_of_a_line(tmp_path: Path) -> None:
    log, old = tmp_path / "member.log", b"\n" * 1024**2
    log.write_bytes(old)
    rotation = ("--enable-log-rotation", '--log-rotation-config-json={"maxsize": 1}')
    with running(tmp_path, (f"--log-outputs={log}", *rotation, "--enable-pprof")):
        (backup,) = tmp_path.glob("member-*.log")
    assert backup.read_bytes() == old
    first = json.loads(log.read_text().splitlines()[0])
    assert list(first) == ["level", "ts", "caller", "msg"]
    assert first["level"] == "warn"
    assert first["caller"].startswith("cli/serving.py:")


def test_a_full_pipe(tmp_path: Path) -> None:
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    try:
        while os.write(write_end, PIPE_FILLER):
            pass
    except BlockingIOError:
        os.set_blocking(write_end, True)
    received = b""
    with running(tmp_path, stderr=write_end) as server:
        os.close(write_end)

        def reported() -> bool:
            nonlocal received
            while select.select([read_end], [], [], 0)[0] and (data := os.read(read_end, 1 << 16)):
                received += data
            return bool(notices(received.decode().splitlines()))

        wait_until_sync(reported, 20, "the server reports lost lines without further events")
        server.terminate()
        assert server.wait(20) == 0
        reported()
    os.close(read_end)
    lines = received.decode().splitlines()
    (lost,) = notices(lines)
    assert lost >= 2  # "starting" and "ready"
    assert json.loads(lines[-1])["msg"] == "stopped"


def test_a_full_disk(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk") as disk:
        filler = fill(disk)
        path = disk / "log"
        with running(tmp_path / "data", ("--log-outputs", str(path))):
            filler.unlink()
            wait_until_sync(lambda: bool(notices(path.read_text().splitlines())), 20)


def test_dev_stderr_may_be_a_socket_of_journald(tmp_path: Path) -> None:
    """A socket cannot be opened by its path."""
    journal, stream = socket.socketpair()
    with journal, running(tmp_path, ("--log-outputs", "/dev/stderr"), stderr=stream):
        stream.close()
        assert json.loads(journal.recv(1 << 16).splitlines()[0])["msg"] == "starting"


def test_closed_standard_streams(tmp_path: Path) -> None:
    cluster = Cluster(Program.kvstore(), tmp_path, size=1)
    (member,) = cluster.members
    command = ["sh", "-c", 'exec "$@" <&- >&- 2>&-', "sh", *cluster.command(member)]
    member.process = subprocess.Popen(command)
    try:
        wait_until_sync(lambda: healthy(member.client) or not member.running, 60)
        assert member.running
        streams = [os.readlink(f"/proc/{member.process.pid}/fd/{number}") for number in range(3)]
        assert streams == ["/dev/null"] * 3
    finally:
        cluster.stop()


def test_systemd_is_notified(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.settimeout(20)
        environment = {**os.environ, "NOTIFY_SOCKET": path, "WATCHDOG_USEC": "400000"}
        with running(tmp_path / "data", env=environment, stderr=subprocess.DEVNULL) as server:
            assert manager.recv(100) == b"READY=1\nSTATUS=Serving clients"
            assert manager.recv(100) == b"WATCHDOG=1"
            server.terminate()
            received = manager.recv(100)
            while received == b"WATCHDOG=1":
                received = manager.recv(100)
            assert received.startswith(b"STOPPING=1\n")


def test_systemd_does_not_wait_for_the_other_members(tmp_path: Path) -> None:
    path = str(tmp_path / "notify")
    cluster = Cluster(Program.kvstore(), tmp_path / "data", size=3)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(path)
        manager.settimeout(40)
        member = cluster.members[0]
        member.process = subprocess.Popen(
            cluster.command(member),
            env={**os.environ, "NOTIFY_SOCKET": path},
            stderr=subprocess.DEVNULL,
        )
        try:
            assert manager.recv(100) == b"READY=1\nSTATUS=Waiting for a majority of the members"
        finally:
            cluster.stop()
