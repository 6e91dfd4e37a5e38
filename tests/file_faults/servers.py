"""Three servers that are forked from this process, so that a startup takes milliseconds.

This process must have no threads, so it calls the servers through ``urllib``.
"""

import base64
import contextlib
import ctypes
import http.client
import json
import mmap
import os
import signal
import sys
import traceback
import urllib.request

from consensus.cli import main as raftyard
from consensus.launcher.ports import ReservedPorts
from consensus.storage import wal
from kvstore.cli.server import main as kvstore

NAMES = "abc"
SNAPSHOT_COUNT = 20
LIFETIME_S = 120
FAILURES = ctypes.c_int.from_buffer(mmap.mmap(-1, 4))
"""How many system calls the shim has let fail, in all servers."""

_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Servers:
    """The members of ``raftyard serve`` with the class ``machine``."""

    def __init__(self, home, machine=""):
        self.home, self._machine, self._ports = home, machine, ReservedPorts()
        self._peers = {name: f"http://{self._ports.reserve()}" for name in NAMES}
        self._clients = {name: f"http://{self._ports.reserve()}" for name in NAMES}
        self._probes = {name: f"http://{self._ports.reserve()}" for name in NAMES}
        self._pids = {}

    def start(self, name, fault=None):
        """Start a member. ``fault`` has the arguments of the shim's ``fail_path``."""
        sys.stdout.flush()
        if pid := os.fork():
            self._pids[name] = pid
            return
        try:
            signal.alarm(LIFETIME_S)
            output = os.open(self.log(name), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
            os.dup2(output, 1)
            os.dup2(output, 2)
            # Repeated calls and elections must not move the newest segment past the damaged row.
            wal.FIRST_SEGMENTS_BYTES[1] *= 8
            if fault:
                ctypes.CDLL(None).fail_path(*fault, ctypes.byref(FAILURES))
            self._serve(name)
        except SystemExit:
            pass
        except BaseException:
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            os._exit(0)

    def is_running(self, name):
        if name in self._pids and os.waitpid(self._pids[name], os.WNOHANG)[0]:
            del self._pids[name]
        return name in self._pids

    def stop(self, how=signal.SIGTERM):
        for pid in self._pids.values():
            os.kill(pid, how)
        while self._pids:
            os.waitpid(self._pids.popitem()[1], 0)

    def log(self, name):
        return self.home / f"{name}.log"

    def is_listening(self, name):
        return self._request(name, "/livez", ports=self._probes) is not None

    def add(self, name, row):
        """Return whether a member has acknowledged the row."""
        answer = self._request(name, "/propose", {"method": "add", "args": {"row": row}})
        return answer is not None and "index" in answer

    def rows(self, name):
        """Return the result of a linearizable read, or None."""
        return (self._request(name, "/query", {"method": "read"}) or {}).get("result")

    def _serve(self, name):
        machine = f"tests.file_faults.machines:{self._machine}"
        sys.argv = ["raftyard", "serve", machine, *self._flags(name)]
        raftyard()

    def _flags(self, name):
        return [
            f"--name={name}",
            f"--data-dir={self.home / name}",
            f"--listen-peer-urls={self._peers[name]}",
            f"--listen-client-urls={self._clients[name]}",
            f"--listen-metrics-urls={self._probes[name]}",
            f"--initial-cluster={','.join(map('='.join, self._peers.items()))}",
            f"--snapshot-count={SNAPSHOT_COUNT}",
            "--election-timeout=200",
            "--heartbeat-interval=20",
        ]

    def _request(self, name, path, body=None, ports=None):
        data = None if body is None else json.dumps(body).encode()
        with contextlib.suppress(OSError, ValueError, http.client.HTTPException):
            try:
                response = _opener.open((ports or self._clients)[name] + path, data, timeout=1)
            except urllib.error.HTTPError as error:
                response = error
            with response:
                return json.load(response) if body else response.read()
        return None


class Kvstore(Servers):
    """The rows are keys and values."""

    def add(self, name, row):
        answer = self._request(name, "/v3/kv/put", {"key": _encoded(row), "value": _encoded(row)})
        return answer is not None and "header" in answer

    def rows(self, name):
        everything = {"key": _encoded("\0"), "range_end": _encoded("\0")}
        answer = self._request(name, "/v3/kv/range", everything)
        if answer is None or "header" not in answer:
            return None
        return [base64.b64decode(each["value"]).decode() for each in answer.get("kvs", [])]

    def _serve(self, name):
        sys.argv = [
            "kvstore",
            *self._flags(name),
            f"--advertise-client-urls={self._clients[name]}",
            f"--initial-advertise-peer-urls={self._peers[name]}",
            "--snapshot-catchup-entries=5",
        ]
        kvstore()


def _encoded(text):
    return base64.b64encode(text.encode()).decode()
