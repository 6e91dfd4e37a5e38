"""Startup time of the server, the command-line client and the library, next to their peers.

Every measurement starts a new process. A server starts as a single member on existing data and is
measured until it answers a linearizable read; other processes are measured until they exit.
"""

from __future__ import annotations

import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import click
from rich.console import Console

from benchmarks.common.figures import cpu_seconds
from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.machine import describe
from benchmarks.common.peers import etcd_option, etcd_programs
from benchmarks.common.processes import run_to_exit, running
from benchmarks.common.tables import Sheet
from consensus.launcher.ports import free_ports
from kvstore.client import Client

TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.002
SCRIPTS: Final = Path(sys.executable).parent

LIBRARIES: Final = "asyncio, attrs, google.protobuf.descriptor_pb2"
FLOORS: Final = {
    "server": f"{LIBRARIES}, bcrypt, fastcrc, hpack, json, lmdb, uvloop",
    "client": f"{LIBRARIES}, click, grpc",
    "library": f"{LIBRARIES}, fastcrc, json",
}
"""The libraries that each program needs before its first result."""

STATEMENTS: Final = {
    "import consensus": "import consensus",
    "from consensus import Replica": "from consensus import Replica",
    "Replica and its engine": "from consensus import Replica; import consensus.engines.native",
    "import pysyncobj": "import pysyncobj",
    "Python alone": "pass",
}


class Sample(NamedTuple):
    """One measurement of a row of the table."""

    group: str
    name: str
    cpu_s: float
    elapsed_s: float


def wait_for_port(process: subprocess.Popen[bytes], port: int) -> None:
    """Return when a server listens. gRPC's own attempts to connect are 100 ms apart."""
    deadline = time.monotonic() + TIMEOUT_S
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(POLL_S)
    raise click.ClickException(f"this server did not start: {process.args!r}")


def measure_server(name: str, program: str, data: Path, ports: Sequence[int]) -> Iterator[Sample]:
    """Measure the start of a server; with kvstore, also the command-line clients."""
    url, peer_url = (f"http://127.0.0.1:{port}" for port in ports)
    command = (
        *(program, "--name=a", f"--data-dir={data}", f"--initial-cluster=a={peer_url}"),
        *(f"--listen-client-urls={url}", f"--advertise-client-urls={url}"),
        *(f"--listen-peer-urls={peer_url}", f"--initial-advertise-peer-urls={peer_url}"),
    )
    http = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    began = time.perf_counter()
    with running(command) as process:

        def sample(row: str) -> Sample:
            return Sample("server", row, cpu_seconds([process.pid]), time.perf_counter() - began)

        with Client(url, timeout_s=TIMEOUT_S, dial_timeout_s=TIMEOUT_S) as client:
            wait_for_port(process, ports[0])
            client.get("key")
            yield sample(name)
            client.put("key", "value")
        if name == "kvstore":
            with http.open(f"{url}/metrics", timeout=TIMEOUT_S) as page:
                page.read()
            yield sample("kvstore, until /metrics (all modules loaded)")
            for tool in filter(None, (str(SCRIPTS / "kvctl"), shutil.which("etcdctl"))):
                times = run_to_exit(tool, f"--endpoints={url}", "get", "key")
                yield Sample("client", f"{Path(tool).name} get", *times)
        process.terminate()
        process.wait(TIMEOUT_S)


def measure_imports() -> Iterator[Sample]:
    """Measure import statements, and the floors: without garbage collection and finalization."""
    for name, statement in STATEMENTS.items():
        yield Sample("library", name, *run_to_exit(sys.executable, "-c", statement))
    for group, modules in FLOORS.items():
        code = f"import gc, os; gc.disable(); import {modules}; os._exit(0)"
        yield Sample(group, "floor: required libraries", *run_to_exit(sys.executable, "-c", code))


def measure(servers: Mapping[str, str], directory: Path, rounds: int) -> list[Sample]:
    """Return the medians. An additional first round creates the data and fills the caches."""
    ports = free_ports(2)
    rows: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for _ in range(1 + rounds):
        samples: list[Sample] = []
        for name, program in servers.items():
            samples += measure_server(name, program, directory / name, ports)
        for sample in (*samples, *measure_imports()):
            rows[sample.group, sample.name].append(sample)
    medians = [
        Sample(
            *row,
            statistics.median(sample.cpu_s for sample in measured[1:]),
            statistics.median(sample.elapsed_s for sample in measured[1:]),
        )
        for row, measured in rows.items()
    ]
    return sorted(medians, key=lambda sample: list(FLOORS).index(sample.group))


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--rounds", type=click.IntRange(min=1), default=3, help="Number of rounds.")
@etcd_option
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(rounds: int, releases: tuple[str, ...], markdown: bool) -> None:
    """Measure the startup time of kvstore, kvctl and the library."""
    end_on_signals()
    servers = {"kvstore": str(SCRIPTS / "kvstore")}
    for etcd in etcd_programs(releases, Console(stderr=True)):
        servers[etcd.name] = etcd.command[0]
    with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
        machine = describe(Path(directory))
        medians = measure(servers, Path(directory), rounds)
    rows = tuple(
        (group, name, f"{cpu_s:.3f}", f"{elapsed_s:.3f}")
        for group, name, cpu_s, elapsed_s in medians
    )
    about = f"Medians of {rounds} rounds; {machine['CPU']}; load average {machine['load average']}"
    Sheet(("kind", "program", "CPU s", "elapsed s"), rows, 2).show(about, markdown=markdown)


if __name__ == "__main__":
    main()
