"""Sequences of commands for comparing kvctl with etcdctl."""

from __future__ import annotations

import json
import re

from consensus.runtime.net.addresses import split_address
from tests.kvstore.cli.kvctl.running import Names, Output, last_error
from tests.kvstore.processes import Process

Step = tuple[str, ...] | tuple[bytes, tuple[str, ...]]


class Session:
    """A sequence of commands for one of the twins."""

    def __init__(self, server: Process, run: object) -> None:
        self._run = run
        self._variables = {"ETCDCTL_ENDPOINTS": server.endpoint, "ETCDCTL_API": "3"}
        status = json.loads(self.raw(("endpoint", "status", "-w", "json")).stdout)
        header = status[0]["Status"]["header"]
        _, port = split_address(server.endpoint)
        self._names = Names(port, [header["cluster_id"], header["member_id"]])
        members = json.loads(self.raw(("member", "list", "-w", "json")).stdout)
        self._peer = members["members"][0]["peerURLs"][0].rpartition(":")[2].encode()
        self._lease = "1"
        self._first_revision = header["revision"]
        for lease in self.raw(("lease", "list")).stdout.decode().split()[3:]:
            self.raw(("lease", "revoke", lease))

    def raw(self, arguments: tuple[str, ...], stdin: bytes = b"") -> Output:
        assert callable(self._run)
        output = self._run(arguments, self._variables, stdin)
        assert isinstance(output, Output)
        return output

    def step(self, step: Step) -> tuple[bytes, bytes, int]:
        """Run one command; returns its comparable output, error line and status."""
        stdin, arguments = step if isinstance(step[0], bytes) else (b"", step)
        filled = tuple(str(each).replace("{lease}", self._lease) for each in arguments)
        output = self.raw(filled, stdin)
        granted = re.search(rb"lease ([0-9a-f]{16}) granted with TTL\(\d+s\)\n", output.stdout)
        if granted is not None:
            self._lease = self._names.learn_lease(granted[1].decode())
        found = re.search(rb'"ID"(?: :|:) ?(\d+)', output.stdout)
        if filled[:2] == ("lease", "grant") and found is not None:
            self._names.learn_lease(f"{int(found[1]):016x}")
        without_peer = output.stdout.replace(b"127.0.0.1:" + self._peer, b"127.0.0.1:PEER")
        shown = self._names.replace(without_peer)
        if filled[:2] == ("lease", "timetolive"):
            shown = re.sub(rb"\b9\d\b", b"99", shown)  # of 100 s some may have gone by
        # kvctl explains the "EOF" of a transaction.
        error = last_error(output.stderr).partition(b": the input ends without")[0]
        return shown, error, output.status
