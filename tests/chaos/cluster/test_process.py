"""Child processes: start, pause, stop, and errors."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from chaos.cluster.process import ManagedProcess, ProcessFailed
from chaos.cluster.proxies import Proxies
from chaos.cluster.proxyserver import ProxyServer
from tests.waiting import wait_until_sync

SLEEPER = "import time; print('awake', flush=True); time.sleep(60)"
STUBBORN = "import signal; signal.signal(signal.SIGTERM, signal.SIG_IGN); " + SLEEPER


@pytest.fixture
def sleeper(tmp_path: Path) -> Iterator[ManagedProcess]:
    process = ManagedProcess("sleeper", [sys.executable, "-c", SLEEPER], tmp_path / "log")
    process.start()
    wait_until_sync(lambda: "\nawake" in process.log_tail())
    yield process
    process.kill()


def test_kill_and_start(sleeper: ManagedProcess) -> None:
    first = sleeper.pid
    sleeper.kill()
    assert (sleeper.running, sleeper.exit_code) == (False, -9)
    sleeper.start()
    assert sleeper.running
    assert sleeper.pid != first
    assert sleeper.starts == 2
    assert "start 2" in sleeper.log_tail()


def test_pause_stops_it_until_resume(sleeper: ManagedProcess) -> None:
    sleeper.pause()
    assert (sleeper.state(), sleeper.paused, sleeper.running) == ("T", True, True)
    sleeper.resume()
    wait_until_sync(lambda: sleeper.state() in "SR")
    assert not sleeper.paused


def test_a_paused_process_can_be_stopped(sleeper: ManagedProcess) -> None:
    sleeper.pause()
    sleeper.stop()
    assert sleeper.exit_code == -15


def test_stop_kills_what_ignores_sigterm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("chaos.cluster.process.STOP_TIMEOUT_S", 0.3)
    process = ManagedProcess("stubborn", [sys.executable, "-c", STUBBORN], tmp_path / "log")
    process.start()
    wait_until_sync(lambda: "\nawake" in process.log_tail())
    process.stop()
    assert process.exit_code == -9


def test_two_starts_are_refused(sleeper: ManagedProcess) -> None:
    with pytest.raises(ProcessFailed, match="already running"):
        sleeper.start()


def test_missing_program(tmp_path: Path) -> None:
    with pytest.raises(ProcessFailed, match=r"cannot start ghost: .*No such file"):
        ManagedProcess("ghost", ["/nonexistent/program"], tmp_path / "log").start()


def test_the_proxy_server_is_reached_without_the_hosts_http_proxy(tmp_path, monkeypatch) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{closed.getsockname()[1]}")
        for name in "no_proxy", "NO_PROXY":
            monkeypatch.delenv(name, raising=False)
        (server := ProxyServer(tmp_path / "log")).start()
        try:
            assert Proxies(server.address).proxies() == {}
        finally:
            server.stop()


def test_failed_proxy_server_includes_the_log(tmp_path: Path) -> None:
    program = tmp_path / "broken"
    program.write_text("#!/bin/sh\necho the disk is on fire\nexit 3\n")
    program.chmod(0o755)
    with pytest.raises(ProcessFailed, match=r"(?s)did not start.*the disk is on fire"):
        ProxyServer(tmp_path / "log", program=str(program)).start()


@pytest.mark.parametrize(
    "start",
    ["env -i setsid", "setsid --fork", "env -i setsid --fork"],
    ids=["child", "orphan", "orphan without variables"],
)
def test_signals_reach_a_process_with_its_own_session(tmp_path: Path, start: str) -> None:
    def state() -> str:
        try:
            return Path(f"/proc/{int(process.output())}/stat").read_text().split()[2]
        except OSError:
            return "Z"

    script = f"{start} sh -c 'echo $$; exec sleep 60'; sleep 60"
    process = ManagedProcess("server", ["sh", "-c", script], tmp_path / "log")
    process.start()
    try:
        wait_until_sync(process.output)
        process.pause()
        wait_until_sync(lambda: state() == "T")
        process.resume()
        wait_until_sync(lambda: state() == "S")
    finally:
        process.kill()
    wait_until_sync(lambda: state() == "Z")
