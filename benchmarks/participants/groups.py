"""Starts groups whose first member is the leader."""

from __future__ import annotations

import ssl
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import attrs

from benchmarks.common.figures import cpu_seconds
from benchmarks.common.machine import ROOT
from benchmarks.kvstore.rounds import start
from consensus import SyncClient
from consensus.launcher.cluster import Cluster, MemberProcess, Program
from consensus.runtime.security.secret import secret_contexts

SECRET_FILE: Final = "secret"
TIMEOUT_S: Final = 60.0


@contextmanager
def running_group(machine: str, size: int = 3, secret: str | None = None) -> Iterator[Cluster]:
    """Serve a built-in state machine. A secret is saved in the cluster's directory."""
    # Linux divides the CPU time between sessions, and each process of clients has its own.
    program = attrs.evolve(Program.serve(f"statemachines:{machine}", ROOT), own_session=True)
    with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
        cluster = Cluster(program, Path(directory), size)
        if secret is not None:
            (path := cluster.directory / SECRET_FILE).write_text(secret, "utf-8")
            cluster.flags = ("--secret-file", str(path))
            cluster.tls = _blocking_context(secret)
        try:
            start(cluster)
            with SyncClient(
                cluster.endpoints, secret=secret, operation_timeout_s=TIMEOUT_S
            ) as client:
                client.transfer_leadership(cluster.members[0].name)
            yield cluster
        finally:
            for member in cluster.members:
                cluster.kill(member)


def cpu_s(members: Iterable[MemberProcess]) -> float:
    """Return the CPU time that some running members have used together."""
    return cpu_seconds(member.process.pid for member in members if member.process is not None)


def _blocking_context(secret: str) -> ssl.SSLContext:
    """Return a context with which ``http.client`` asks for the server name of the secret."""
    _, context, name = secret_contexts(secret)
    wrap = context.wrap_socket
    vars(context)["wrap_socket"] = lambda connected, **_: wrap(connected, server_hostname=name)
    return context
