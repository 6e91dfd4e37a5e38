"""FastAPI and Django run a member under uvicorn."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from consensus import SyncClient
from consensus.problems import Code
from consensus.runtime.net.addresses import split_address
from tests.docs.manual import ROOT
from tests.ports import reserved_addresses
from tests.waiting import wait_until_sync

pytestmark = [pytest.mark.slow, pytest.mark.new_interpreter]

SECRET = "a secret of these tests"
WAIT_S = 90
STATUSES = {
    "QueueFull": 429,
    "NotLeader": 503,
    "ReadFailed": 503,
    "Stopped": 503,
    "OutcomeUnknown": 504,
    "IdempotencyKeyReused": 422,
}


class Server(contextlib.ExitStack):
    def __init__(self, home):
        super().__init__()
        home.mkdir(exist_ok=True)
        for name in "apps.py", "machines.py":
            shutil.copy(Path(__file__).with_name(name), home)
        self.home, self.log = home, home / "server.log"
        self.address, self.web, self.endpoint = reserved_addresses(3)
        self.client = self.enter_context(SyncClient(self.endpoint, secret=SECRET))
        options = {"headers": {"Connection": "close"}, "trust_env": False, "verify": False}
        http = httpx.Client(base_url=f"http://{self.web}", timeout=WAIT_S, **options)
        self.http = self.enter_context(http)

    def start(self, factory, *flags, **variables):
        variables |= {
            "ADDRESS": self.address,
            "CLIENT_PORT": str(split_address(self.endpoint)[1]),
            "RAFTYARD_SECRET": SECRET,
            "PYTHONPATH": str(ROOT),
        }
        port = f"--port={split_address(self.web)[1]}"
        command = sys.executable, "-m", "uvicorn", f"apps:{factory}", "--factory", port, *flags
        with self.log.open("w") as log:
            options = {"stdout": log, "stderr": log, "process_group": 0}
            process = subprocess.Popen(
                command, cwd=self.home, env=os.environ | variables, **options
            )
        self.process = process

        @self.callback
        def kill():
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait(WAIT_S)

    def wait_until_serving(self):
        def serves():
            assert self.process.poll() is None, self.log.read_text()
            with contextlib.suppress(httpx.TransportError):
                return self.http.get("/health/serving").is_success

        wait_until_sync(serves, WAIT_S)

    def take(self, seat):
        return self.http.post(f"/seats/{seat}")

    def exit_status(self):
        return self.process.wait(WAIT_S)

    def release_again(self):
        """Only a clean shutdown lets a changed program take over the data."""
        path = self.home / "machines.py"
        path.write_text(path.read_text().replace("is taken", "is gone"))


@pytest.fixture
def server(tmp_path):
    with Server(tmp_path) as server:
        yield server


@pytest.mark.parametrize("factory", ["fastapi", "wrapped_fastapi", "django"])
def test_statuses_probes_a_clean_shutdown_and_a_halt(server, factory):
    server.start(factory)
    server.wait_until_serving()
    assert server.http.get("/health/live").json() == {"live": True}
    assert server.http.get("/health/ready").json() == {"ready": True}
    assert server.take(1).json() == {"taken": ["1"]}
    refused = server.take(1)
    assert (refused.status_code, refused.json()) == (409, {"error": "1 is taken"})
    assert factory != "django" or refused.headers["X-Frame-Options"] == "DENY"
    for name, status in STATUSES.items():
        answer = server.take(name)
        assert (answer.status_code, answer.json()) == (status, {"error": name})
        assert answer.headers.get("Retry-After") == ("1" if status == 429 else None)
    assert "Traceback" not in server.log.read_text()
    for seat, logged in ("bug", "ZeroDivisionError"), ("ConfigError", "ConfigError: private"):
        assert server.take(seat).status_code == 500
        wait_until_sync(lambda logged=logged: logged in server.log.read_text(), WAIT_S)
    assert server.client.report().leader == server.address

    server.process.terminate()
    assert server.exit_status() in (0, -signal.SIGTERM)
    assert factory == "django" or "at shutdown: ['1']" in server.log.read_text()
    server.release_again()
    server.start(factory, "--loop=asyncio" if factory == "fastapi" else "--loop=auto")
    server.wait_until_serving()
    assert server.take(1).json() == {"error": "1 is gone"}

    assert server.take("halt").status_code in (503, 504)
    assert server.exit_status() == 1
    assert "shutting down, because the member has halted" in server.log.read_text()


def test_a_server_without_a_quorum_is_live_and_a_removed_one_exits_with_78(server, tmp_path):
    server.start("fastapi")
    server.wait_until_serving()
    with Server(tmp_path / "other") as other:
        other.start("django", JOIN=server.address)
        other.wait_until_serving()
        server.process.send_signal(signal.SIGSTOP)
        wait_until_sync(lambda: other.http.get("/health/ready").status_code == 503, WAIT_S)
        assert other.http.get("/health/serving").json() == {"serving": False}
        assert other.http.get("/health/live").is_success
        server.process.send_signal(signal.SIGCONT)
        other.wait_until_serving()

        server.client.remove_member(other.address)
        assert other.exit_status() == 78
        other.start("django", JOIN=server.address)
        assert other.exit_status() == 78
        assert "removed" in other.log.read_text()
        assert "Traceback" not in other.log.read_text()


@pytest.mark.drill("client-port-closed")
def test_a_busy_client_port_is_a_warning_until_it_is_free(server, tmp_path):
    server.start("fastapi")
    server.wait_until_serving()

    def codes():
        return [each.code for each in server.client.report().problems]

    with Server(tmp_path / "other") as other:
        with socket.create_server(split_address(other.endpoint)):
            other.start("fastapi", JOIN=server.address)
            other.wait_until_serving()
            assert other.take(1).is_success
            wait_until_sync(lambda: Code.CLIENT_PORT_CLOSED in codes(), WAIT_S)
            assert "Stop the program that uses the port" in other.log.read_text()
        wait_until_sync(lambda: Code.CLIENT_PORT_CLOSED not in codes(), WAIT_S)
        assert other.client.health()[f"https://{other.endpoint}"].healthy
        assert other.take(2).json() == {"taken": ["1", "2"]}


def test_a_failed_startup_ends_the_server(server):
    server.start("fastapi", FAILS="1")
    assert server.exit_status() == 3
    assert "ZeroDivisionError" in server.log.read_text()
    with socket.create_server(split_address(server.address)):
        server.start("django")
        assert server.exit_status() == 3
    assert server.address in server.log.read_text()
    assert "Traceback" not in server.log.read_text()


def test_a_second_worker_is_rejected_with_advice(server):
    server.start("fastapi", "--workers=2", "--timeout-worker-healthcheck=60")
    wait_until_sync(lambda: "run only one" in server.log.read_text(), WAIT_S)


def test_a_reload_keeps_the_data(server):
    server.start("fastapi", "--reload")
    server.wait_until_serving()
    server.take(1)
    server.release_again()

    def is_reloaded():
        os.utime(server.home / "machines.py")  # the reloader may not have seen the old time yet
        return "Reloading" in server.log.read_text()

    wait_until_sync(is_reloaded, WAIT_S)
    wait_until_sync(lambda: "at startup: ['1']" in server.log.read_text(), WAIT_S)
    server.wait_until_serving()
    assert server.take(1).json() == {"error": "1 is gone"}
