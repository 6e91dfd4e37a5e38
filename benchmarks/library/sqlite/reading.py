"""Measures the CPU time and the memory with which the driver reads tables of two sizes.

Each read has a new member process and a new client process, so their peak memory is that of the
read. It needs Linux.
"""

from __future__ import annotations

import multiprocessing
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

import click

from benchmarks.common.interrupts import end_on_signals
from consensus.launcher.ports import free_ports
from statemachines.sqlite import dbapi

SIZES: Final = (100_000, 1_000_000)
_FILL: Final = """
CREATE TABLE t{size} AS
WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {size})
SELECT i AS id, 'customer ' || i AS name, i * 0.25 AS amount, i % 7 AS kind FROM n
"""


@contextmanager
def member(directory: str, ports: list[int]) -> Iterator[int]:
    """Run a member, and yield its process id."""
    command = [sys.executable, "-m", "consensus.cli", "serve", "statemachines:Database"]
    for kind, port in zip(("peer", "client"), ports, strict=True):
        command += [f"--listen-{kind}-urls", f"http://127.0.0.1:{port}"]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


def cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def peak_mib(pid: int) -> float:
    return int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024


def read(url: str, level: str | None, size: int, pid: int) -> tuple[float, float, float]:
    """Return the CPU seconds of both processes, and the peak MiB of the member and the client."""
    with closing(dbapi.connect(url, isolation_level=level, timeout=120)) as connection:
        connection.execute("SELECT 1")
        before_s = time.process_time() + cpu_s(pid)
        if sum(1 for _ in connection.execute(f"SELECT * FROM t{size}")) != size:
            raise click.ClickException("rows are missing")
        return time.process_time() + cpu_s(pid) - before_s, peak_mib(pid), peak_mib(os.getpid())


@click.command(help=__doc__)
@click.option("--level", type=click.Choice(["DEFERRED", "IMMEDIATE"]), help="Use a transaction.")
def main(level: str | None) -> None:
    end_on_signals()
    ports = free_ports(2)
    url = f"raftyard://127.0.0.1:{ports[1]}"
    with tempfile.TemporaryDirectory(prefix="sqlite-benchmark-") as directory:
        with member(directory, ports), closing(dbapi.connect(url, timeout=120)) as connection:
            connection.isolation_level = None
            for size in SIZES:
                connection.execute(_FILL.format(size=size))
        for size in SIZES:
            clients = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
            with member(directory, ports) as pid, clients:
                seconds, in_member, in_client = clients.submit(read, url, level, size, pid).result()
            click.echo(
                f"{size:>9,} rows: {seconds:.2f} s of CPU time, "
                f"member {in_member:.0f} MiB, client {in_client:.0f} MiB"
            )


if __name__ == "__main__":
    main()
