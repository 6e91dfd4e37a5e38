"""Runs the systemd unit of ``deploy/machine`` as local processes."""

from __future__ import annotations

import collections
import contextlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import httpx

from consensus import SyncClient, proxy
from statemachines import Map
from tests.ports import reserved_ports
from tests.waiting import wait_until_sync

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy/machine"
UNIT = (DEPLOY / "raftyard@.service").read_text().replace("/opt/raftyard/%i/current", sys.prefix)
SECRET = "a secret of these tests"
TIMEOUT_S = 120


class Hosts(contextlib.ExitStack):
    """Runs one process for each host name, with a free port for each port of the host."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.ports = collections.defaultdict(lambda: reserved_ports(1)[0])
        self.processes = {}
        self.stdout = self.stderr = None
        self.unit = UNIT

    def address(self, host, port):
        return f"127.0.0.1:{self.ports[host, str(port)]}"

    def localize(self, host, text):
        text = text.replace("0.0.0.0", host)
        return re.sub(r"//([\w.-]+):(\d+)", lambda url: f"//{self.address(*url.groups())}", text)

    def start(self, host, command, variables):
        (self.directory / host).mkdir(parents=True, exist_ok=True)
        variables = {name: self.localize(host, text) for name, text in variables.items()}
        process = self.processes[host] = subprocess.Popen(
            [self.localize(host, word) for word in command],
            cwd=self.directory / host,
            stdout=self.stdout,
            stderr=self.stderr,
            env=os.environ | variables | {"PATH": f"{sys.prefix}/bin:{os.environ['PATH']}"},
        )
        self.callback(self.enter_context(process).kill)
        return process

    def stop(self, host, lose_disk=False):
        self.processes[host].terminate()
        assert self.processes[host].wait(TIMEOUT_S) == 0
        if lose_disk:
            shutil.rmtree(self.directory / host)

    def wait_for(self, path, *hosts):
        def succeeds(host):
            assert self.processes[host].poll() is None
            with contextlib.suppress(httpx.TransportError):
                url = f"http://{self.address(host, 9001)}{path}"
                return httpx.get(url, trust_env=False, verify=False).is_success  # loads no CAs
            return False

        wait_until_sync(lambda: all(map(succeeds, hosts)), TIMEOUT_S)

    def client(self, host):
        return SyncClient([self.address(host, 8001)], secret=SECRET, operation_timeout_s=TIMEOUT_S)

    def value_on(self, host):
        with self.client(host) as client:
            return proxy(client, Map, timeout_s=TIMEOUT_S).get("key")

    def put_on(self, host):
        with self.client(host) as client:
            proxy(client, Map, timeout_s=TIMEOUT_S).put("key", "kept")
        value = self.value_on(host)
        assert "kept" in str(value)
        return value


class ForkedHosts(Hosts):
    """Lets the StatefulSet's script print its last command, so that a warm parent can run it."""

    def start(self, host, command, variables):
        if command[0] == "sh":
            *shell, script = command
            assert "exec raftyard" in script
            printing = [*shell, script.replace("exec raftyard", r"printf '%s\n' raftyard")]
            (volume := self.directory / host).mkdir(parents=True, exist_ok=True)
            printed = subprocess.check_output(printing, cwd=volume, env=os.environ | variables)
            command = printed.decode().splitlines()
        return super().start(host, command, variables)


def start_unit(hosts, host, group="shop", **overrides):
    """Expand ``ExecStart`` as systemd does: ``${A}`` is one word, and ``$A`` is split."""
    variables = dict(re.findall(r"(?m)^Environment=(\w+)=(.*)", UNIT))
    variables |= dict(re.findall(r"(?m)^(\w+)='([^']*)'$", (DEPLOY / "group.env").read_text()))
    variables |= {"NAME": host[-1], "CREDENTIALS_DIRECTORY": str(hosts.directory), **overrides}
    hosts.directory.mkdir(exist_ok=True)
    if not (secret := hosts.directory / "secret").exists():  # another member may be reading it
        secret.write_text(SECRET)
    line = re.search(r"(?m)^ExecStart=(.*)", hosts.unit.replace("\\\n", ""))[1]
    command = []
    for word in line.replace("/var/lib/raftyard/", "").replace("%i", group).split():
        if re.fullmatch(r"\$\w+", word):
            command += variables[word[1:]].split()
        else:
            command.append(re.sub(r"\$\{(\w+)\}", lambda used: variables[used[1]], word))
    return hosts.start(host, command, variables)
