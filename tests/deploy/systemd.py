"""Runs the manual's deploy script, with stand-ins for ssh and systemd."""

from __future__ import annotations

import contextlib
import os
import re
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.deploy.hosts import ROOT, SECRET, Hosts, start_unit
from tests.deploy.releases import MACHINE

PAGE = (ROOT / "docs/library/PRODUCTION.md").read_text()
SCRIPTS = {
    "deploy.sh": re.search(r"(?s)(#!/bin/sh.*?)```", PAGE)[1],
    # `timeout` passes the deploy script's signal on to the whole remote command.
    "ssh": """#!/bin/sh
        cd "$HOSTS/$3" && test ! -e down || exit 255
        line=$(echo "$4" | sed "s|/opt/raftyard/shop/||; s|localhost:9001|$(cat probes)|")
        exec timeout 300 sh -c "$line"
    """,
    "systemctl": """#!/bin/sh
        rm -f started; touch restart
        until test -s started; do sleep 0.1; done
        exit $(cat started)
    """,
}
RESTART_S = 5


class Units(Hosts):
    """Three hosts, whose members start at the first deployment."""

    names = ("host-a", "host-b", "host-c")

    def __init__(self, directory):
        super().__init__(directory)
        self.endpoints = [self.address(host, 8001) for host in self.names]
        self.start_delay_s = 0
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        for name, text in SCRIPTS.items():
            (directory / name).write_text(text)
            (directory / name).chmod(0o700)
        for host in self.names:
            (directory / host).mkdir()
            (directory / host / "probes").write_text(self.address(host, 9001))
        self._threads = ThreadPoolExecutor()
        self._supervisors = [self._threads.submit(self._supervise, host) for host in self.names]

    def __exit__(self, *error):
        self._stopping.set()
        self._threads.shutdown()
        super().__exit__(*error)
        for supervisor in self._supervisors:
            supervisor.result()

    def deploy(self, release, *options, command=None):
        """Run the command from a release; return its exit code and its output."""
        command = command or ["deploy.sh", release]
        variables = {
            "PATH": f"{self.directory}:{sys.prefix}/bin:{os.environ['PATH']}",
            "HOSTS": str(self.directory),
            "RAFTYARD_ENDPOINTS": ",".join(self.endpoints),
            "RAFTYARD_SECRET": SECRET,
            "no_proxy": "*",
        }
        result = subprocess.run(
            ["raftyard", "switch", "--machine", MACHINE, "--timeout=60", *options, "--", *command],
            cwd=release,
            env=os.environ | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
            check=False,
        )
        return result.returncode, result.stdout

    @contextlib.contextmanager
    def down(self, host):
        (self.directory / host / "down").touch()
        self.processes[host].kill()
        yield
        (self.directory / host / "down").unlink()

    def _supervise(self, host):
        home = self.directory / host
        seen_s = time.monotonic()
        while not self._stopping.wait(0.05):
            process = self.processes.get(host)
            if (home / "restart").exists():
                (home / "restart").unlink()
                if process:
                    process.terminate()
                    process.wait(60)
                self._stopping.wait(self.start_delay_s)
                (home / "started").write_text("0" if self._start(host) else "1")
            elif process and process.poll() is not None:
                if (home / "down").exists() or time.monotonic() < seen_s + RESTART_S:
                    continue
                self._start(host)
            seen_s = time.monotonic()

    def _start(self, host):
        """Start the current release, and return whether it has reported its start."""
        release = str((self.directory / host / "current").resolve())
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind("")
            manager.settimeout(0.1)
            address = f"@{manager.getsockname()[1:].decode()}"
            with self._lock:
                process = start_unit(
                    self, host, MACHINE=MACHINE, START="", PYTHONPATH=release, NOTIFY_SOCKET=address
                )
            while process.poll() is None and not self._stopping.is_set():
                with contextlib.suppress(TimeoutError):
                    if b"READY=1" in manager.recv(1000):
                        return True
        return False
