"""A forked child of a server keeps neither its data directory nor its ports."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from kvstore.client import Client, EtcdError
from tests.interop import free_ports
from tests.waiting import wait_until_sync

pytestmark = pytest.mark.slow

PATIENCE_S = 30.0

PROGRAM = """
import os, signal, time

def fork(*_):
    child = os.fork()
    if child:
        print("child", child, flush=True)
    else:
        time.sleep(600)
        os._exit(0)

signal.signal(signal.SIGUSR1, fork)
from kvstore.cli.server import main
main()
"""


def test_a_server_restarts_while_a_child_of_its_previous_process_runs(tmp_path: Path) -> None:
    client_port, peer_port = free_ports(2)
    command = [sys.executable, "-c", PROGRAM, "--data-dir", str(tmp_path / "data")]
    command += ["--listen-client-urls", f"http://127.0.0.1:{client_port}"]
    command += ["--advertise-client-urls", f"http://127.0.0.1:{client_port}"]
    command += ["--listen-peer-urls", f"http://127.0.0.1:{peer_port}"]
    command += ["--initial-advertise-peer-urls", f"http://127.0.0.1:{peer_port}"]
    command += ["--initial-cluster", f"default=http://127.0.0.1:{peer_port}"]
    child = 0

    with Client([f"127.0.0.1:{client_port}"]) as client:

        def serves() -> bool:
            with contextlib.suppress(EtcdError):
                client.get("key")
                return True
            return False

        try:
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
                assert server.stdout is not None
                try:
                    wait_until_sync(serves, PATIENCE_S)
                    client.put("key", "kept")
                    server.send_signal(signal.SIGUSR1)
                    said = next(line for line in server.stdout if line.startswith("child"))
                    child = int(said.split()[1])
                finally:
                    server.kill()
            with subprocess.Popen(command) as server:
                try:
                    wait_until_sync(serves, PATIENCE_S)
                    found = client.get("key")
                    assert found is not None
                    assert found.value == b"kept"
                    os.kill(child, 0)  # it still lives
                finally:
                    server.kill()
        finally:
            if child:
                os.kill(child, signal.SIGKILL)
