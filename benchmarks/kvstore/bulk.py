"""Measures ranges, bulk operations and a large store next to etcd: ``python -m benchmarks.bulk``.

Each system has one cluster for a whole round. A task (``go/bulk.go``) runs on one system after the
other, so that a change of the machine's speed affects all of them.
"""

from __future__ import annotations

import json
import os
import re
import signal
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, TextIO

import attrs
import click
from rich.console import Console

from benchmarks.common.figures import cpu_seconds, median, ratio, with_children
from benchmarks.common.interrupts import end_on_signals, held_back
from benchmarks.common.machine import describe
from benchmarks.common.peers import etcd_option, etcd_programs
from benchmarks.common.tables import BESIDE, Sheet, number
from benchmarks.kvstore.rounds import BenchmarkFailed, Client, fresh_cluster, generate, in_turn
from consensus.launcher.cluster import Cluster
from kvstore.launcher import Program

TASK_TIMEOUT_S: Final = 3600.0
QUOTA_FLAG: Final = f"--quota-backend-bytes={16 * 2**30}"
FULL_SIZE_KEYS: Final = 100_000
"""In a smaller store the tasks are smaller, too."""


@attrs.frozen(slots=True)
class Task:
    """A row of the table: a task of the generator, or "restart"."""

    name: str
    label: str
    size: int = 1


def tasks_for(keys: int) -> list[Task]:
    """Return the tasks in the order in which they must run."""

    def task(name: str, label: str, size: int) -> Task:
        size = max(1, size * min(keys, FULL_SIZE_KEYS) // FULL_SIZE_KEYS)
        return Task(name, label.format(f"{size:,}"), size)

    return [
        Task("load", "load in transactions of 100, per key", keys),
        task("count", "count {} keys", 1000),
        Task("count", "count all keys", keys),
        Task("page", "first key, with the count"),
        task("page", "first {} keys, with the count", 500),
        task("range", "range of {} keys", 500),
        task("range", "range of {} keys", 5000),
        task("keys", "keys-only range of {} keys", 5000),
        task("old-range", "put, and range of {} keys 100 revisions back", 500),
        task("recent-range", "range of {} keys 100 revisions back, a put before every tenth", 500),
        task("list", "{} keys in pages of 500, during puts", 20_000),
        task("put", "put, 64 callers", 10_000),
        task("get", "get, 64 callers", 10_000),
        Task("restart", "start after SIGKILL, until healthy"),
        Task("snapshot", "snapshot"),
        Task("mixed", "transaction of 16 puts and 16 range deletes", 16),
        Task("mixed", "transaction of 64 puts and 64 range deletes", 64),
        task("resume", "resume {} watches that missed 10 puts each", 1000),
        task("renew", "renew {} leases", 10_000),
        task("delete", "delete {} keys", 100_000),
        task("revoke", "revoke a lease with {} keys", 50_000),
        Task("compact", "compact"),
        Task("defragment", "defragment"),
    ]


@attrs.frozen(slots=True)
class Measurement:
    """One task on one system. Times are per request or key; CPU time is that of all members."""

    system: str
    task: str
    elapsed_ms: float
    cpu_ms: float
    elections: int
    memory_mib: float
    """Of the first member after the task, without file-backed pages."""


def pids_of(cluster: Cluster) -> list[int]:
    """Return the process IDs of the running members."""
    return [member.process.pid for member in cluster.members if member.process is not None]


def restart(cluster: Cluster) -> dict[str, float]:
    """Kill and start all members; return a report like the generator's."""
    for member in cluster.members:
        cluster.kill(member, signal.SIGKILL)
    began = time.monotonic()
    with held_back():
        for member in cluster.members:
            cluster.launch(member)
    try:
        cluster.wait_ready(TASK_TIMEOUT_S)
    except RuntimeError as error:
        raise BenchmarkFailed(str(error)) from None
    return {"units": 1, "seconds": time.monotonic() - began, "elections": 0}


def fill_page_cache(cluster: Cluster) -> None:
    """Read the members' files, which the system may have evicted while they were idle."""
    for path in (path for member in cluster.members for path in member.data.rglob("*")):
        with suppress(OSError), path.open("rb", buffering=0) as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_RANDOM)  # as the servers read
            while file.read(2**22):
                pass


def measure(client: Client, cluster: Cluster, task: Task, keys: int) -> Measurement:
    """Run a task on a cluster."""
    fill_page_cache(cluster)
    if task.name == "restart":
        report, cpu_s = restart(cluster), cpu_seconds(with_children(pids_of(cluster)))
    else:
        endpoints = ",".join(cluster.endpoints)
        options = {"endpoints": endpoints, "task": task.name, "size": task.size, "keys": keys}
        report, cpu_s = generate(client, options, cluster, TASK_TIMEOUT_S)
    status = "".join(
        Path(f"/proc/{pid}/status").read_text() for pid in with_children(pids_of(cluster)[:1])
    )
    return Measurement(
        system=cluster.program.name,
        task=task.label,
        elapsed_ms=1000 * report["seconds"] / report["units"],
        cpu_ms=1000 * cpu_s / report["units"],
        elections=int(report["elections"]),
        memory_mib=sum(map(int, re.findall(r"RssAnon:\s*(\d+)", status))) / 1024,
    )


def run_round(
    client: Client, programs: Sequence[Program], tasks: Sequence[Task], keys: int, members: int
) -> Iterator[Measurement]:
    """Start a cluster of each program, and run all tasks."""
    directory = Path(tempfile.gettempdir())
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(fresh_cluster(program, members, directory, (QUOTA_FLAG,)))
            for program in programs
        ]
        for task in tasks:
            for cluster in clusters:
                yield measure(client, cluster, task, keys)


def sheet_of(measurements: Sequence[Measurement], systems: Sequence[str]) -> Sheet:
    """Return the medians over the rounds; the ratio is the first system by the second."""

    def medians(task: str, field: str) -> list[float | None]:
        return [
            median(
                getattr(one, field)
                for one in measurements
                if (one.task, one.system) == (task, system)
            )
            for system in systems
        ]

    def cell(values: Sequence[float | None]) -> str:
        return BESIDE.join(
            number(each, ",.0f" if each and each >= 10 else ".2g") for each in values
        )

    rows = []
    for task in dict.fromkeys(one.task for one in measurements):
        cpu = medians(task, "cpu_ms")
        cpu_ratio = number(ratio(cpu[0], cpu[1]) if len(cpu) > 1 else None, ".2f")
        rows.append(
            (
                task,
                cell(cpu),
                cpu_ratio,
                cell(medians(task, "elapsed_ms")),
                cell(medians(task, "memory_mib")),
            )
        )
    notes = tuple(
        f"{one.system}: {one.elections} election(s) in: {one.task}"
        for one in measurements
        if one.elections
    )
    headings = ("task", "CPU ms", "ratio", "elapsed ms", "memory MiB")
    return Sheet(headings, tuple(rows), 1, notes or ("No task changed the leader.",))


@click.command(context_settings={"help_option_names": ["-h", "--help"], "show_default": True})
@click.option("--keys", type=click.IntRange(min=1000), default=FULL_SIZE_KEYS, help="In the store.")
@click.option("--members", type=click.IntRange(1, 5), default=1, help="Of each cluster.")
@click.option("--rounds", type=click.IntRange(min=1), default=3, help="Each has new clusters.")
@click.option(
    "--task",
    "names",
    type=click.Choice(sorted({task.name for task in tasks_for(FULL_SIZE_KEYS)})),
    multiple=True,
    help="Run only these after loading; default all.",
)
@etcd_option
@click.option("--json", "json_file", type=click.File("w", lazy=False), help="Write JSON here.")
@click.option("--markdown", is_flag=True, help="Print Markdown.")
def main(
    keys: int,
    members: int,
    rounds: int,
    names: tuple[str, ...],
    releases: tuple[str, ...],
    json_file: TextIO | None,
    markdown: bool,
) -> None:
    """Measure ranges, bulk operations and a large store on kvstore and on etcd."""
    end_on_signals()
    progress = Console(stderr=True, highlight=False, soft_wrap=True)
    client = Client.go()
    if client is None:
        raise click.ClickException("the Go load generator is not built; `make setup` builds it")
    programs = [Program.kvstore(), *etcd_programs(releases, progress)]
    tasks = [task for task in tasks_for(keys) if not names or task.name in ("load", *names)]
    machine = describe(Path(tempfile.gettempdir()))
    done = []
    try:
        for turn in range(1, rounds + 1):
            for one in run_round(client, in_turn(programs, turn), tasks, keys, members):
                done.append(one)
                progress.print(f"round {turn} {one.system:8} {one.cpu_ms:10.3f} ms CPU: {one.task}")
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from None
    systems = [program.name for program in programs]
    about = (
        f"{BESIDE.join(systems)}; {members} member(s), {keys:,} keys, medians of {rounds} "
        f"round(s); load average {machine['load average']}"
    )
    sheet_of(done, systems).show(about, markdown=markdown)
    if json_file is not None:
        measurements = [attrs.asdict(one) for one in done]
        json.dump(
            {"machine": machine, "about": about, "measurements": measurements}, json_file, indent=1
        )


if __name__ == "__main__":
    main()
