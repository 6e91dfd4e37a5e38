"""Runs the manual's deploy scripts, with stand-ins for ssh and systemd."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import socket
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from tests.deploy.hosts import ROOT, SECRET, Hosts, start_unit
from tests.deploy.releases import MACHINE
from tests.deploy.waiting import wait_for


def script_of(page):
    return re.search(r"(?s)(#!/bin/sh.*?)```", (ROOT / "docs/library" / page).read_text())[1]


DEPLOY_SCRIPT = (ROOT / "deploy/machine/deploy.sh").read_text()
SCRIPTS = {
    "deploy.sh": DEPLOY_SCRIPT.replace("$1:8001", "$(cat $HOSTS/$1/endpoint)"),
    "restart.sh": script_of("DEPLOYMENTS.md"),
    # `timeout` passes the deploy script's signal on to the whole remote command.
    "ssh": """#!/bin/sh
        if [ "$1" = -o ]; then shift 2; fi
        cd "$HOSTS/$1" && test ! -e down || exit 255
        line=$(echo "$2" | sed "s|/opt/raftyard/shop/||; s|:9001|:$(cut -d: -f2 probes)|")
        HOST=$1 exec timeout 300 sh -c "$line"
    """,
    "journalctl": "#!/bin/sh",
    "systemctl": """#!/bin/sh
        if [ "$1" = status ]; then exec cat status; fi
        if [ "$1" = is-active ]; then kill -0 $(cat active) && exit; exit 3; fi 2>/dev/null
        rm -f started; touch restart
        until test -s started; do sleep 0.1; done
        exit $(cat started)
    """,
}
RESTART_S = 5


class Units(Hosts):
    """Three hosts, whose members start at the first deployment.

    Attributes:
        statuses: what ``systemctl status`` would show of each host's last start.
    """

    names = ("host-a", "host-b", "host-c")

    def __init__(self, directory, machine=MACHINE):
        super().__init__(directory)
        self.statuses = {}
        self._machine = machine
        self.endpoints = [self.address(host, 8001) for host in self.names]
        self.start_delay_s = 0
        self._stopping = threading.Event()
        self._lock = threading.Lock()
        for name, text in SCRIPTS.items():
            (directory / name).write_text(text.replace(MACHINE, machine))
            (directory / name).chmod(0o700)
        for host in self.names:
            (directory / host).mkdir()
            (directory / host / "probes").write_text(self.address(host, 9001))
            (directory / host / "endpoint").write_text(self.address(host, 8001))
        self._threads = ThreadPoolExecutor()
        self._supervisors = [self._threads.submit(self._supervise, host) for host in self.names]

    def __exit__(self, *error):
        self._stopping.set()
        self._threads.shutdown()
        super().__exit__(*error)
        for supervisor in self._supervisors:
            supervisor.result()

    def restart_with(self, release, *options):
        """Run the guide's script; return its exit code and its output."""
        return self._run(release, "deploy.sh", release, *options)

    def interrupt_after(self, release, text):
        """Run the guide's script until it has printed ``text``, and return its output."""
        output = self.directory / "output"
        with output.open("w") as file:
            script = subprocess.Popen(
                ["deploy.sh", release],
                cwd=release,
                env=self._environment(),
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        try:
            wait_for(lambda: script.poll() is not None or text in output.read_text())
            assert script.poll() is None, output.read_text()
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(script.pid, signal.SIGTERM)
            script.wait()
        return output.read_text()

    def restart_only(self, host, release):
        """Do one step of the guide's script, as before an interruption; return its exit code."""
        line = f"ln -sfn {release} current && systemctl restart"
        return self._run(release, "ssh", host, line)[0]

    def deploy(self, release, *options, command=None):
        """Run ``raftyard switch`` from a release; return its exit code and its output."""
        switch = "raftyard", "switch", "--machine", self._machine, "--timeout=60", *options
        return self._run(release, *switch, "--", *(command or ["restart.sh", release]))

    def release_of(self, host):
        return (self.directory / host / "current").resolve()

    def _environment(self):
        return os.environ | {
            "PATH": f"{self.directory}:{sys.prefix}/bin:{os.environ['PATH']}",
            "HOSTS": str(self.directory),
            "RAFTYARD_ENDPOINTS": ",".join(self.endpoints),
            "RAFTYARD_SECRET": SECRET,
            "http_proxy": f"http://{self.address('proxy', 3128)}",  # nothing listens there
            "no_proxy": "",
            "NO_PROXY": "",
        }

    def _run(self, release, *command):
        result = subprocess.run(
            command,
            cwd=release,
            env=self._environment(),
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
                has_started = self._start(host)
                if not (home / "restart").exists():  # the next restart has its own result
                    (home / "started").write_text("0" if has_started else "1")
            elif process and process.poll() is not None:
                if (home / "down").exists() or time.monotonic() < seen_s + RESTART_S:
                    continue
                self._start(host)
            seen_s = time.monotonic()

    def _start(self, host):
        """Start the current release, and return whether it has reported its start."""
        release = self.release_of(host)
        settings = {
            "MACHINE": self._machine,
            "START": "",
            "PYTHONPATH": f"{release}:{release}/library",
        }
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
            manager.bind("")
            manager.settimeout(0.1)
            address = f"@{manager.getsockname()[1:].decode()}"
            with self._lock:
                process = start_unit(self, host, NOTIFY_SOCKET=address, **settings)
            # As with systemd, a restart also ends a start that is under way.
            while not (self._stopping.is_set() or (self.directory / host / "restart").exists()):
                has_ended = process.poll() is not None
                try:
                    message = manager.recv(4096).decode()
                except TimeoutError:
                    if has_ended:
                        break
                    continue
                if status := re.search(r"(?m)^STATUS=(.*)", message):
                    self.statuses[host] = status[1]
                    (self.directory / host / "status").write_text(status[1])
                if "READY=1" in message:
                    (self.directory / host / "active").write_text(str(process.pid))
                    return True
        return False
