"""``make run``: three kvstore processes on loopback with their logs in one terminal.

Ctrl-C stops them. Their data is kept for the next run.
"""

from __future__ import annotations

import json
import queue
import shutil
import signal
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any, Final

import click

from consensus.launcher.cluster import Cluster, MemberProcess
from consensus.launcher.guardian import Guardian, guarded
from consensus.launcher.ports import HOST, is_in_use
from consensus.launcher.processes import stop_all
from consensus.runtime.system import UnsupportedSystem, require_unix
from kvstore.launcher import Program

CLIENT_PORTS: Final = (2379, 22379, 32379)
PEER_PORTS: Final = (2380, 22380, 32380)
STOP_TIMEOUT_S: Final = 3.0
COLORS: Final = ("cyan", "magenta", "yellow")
LEVEL_COLORS: Final = {"warn": "yellow", "error": "red", "fatal": "red"}
READY: Final = "ready to serve client requests"
SIGNAL_CHECK_S: Final = 0.1
QUIET_FIELDS: Final = frozenset(
    {"level", "ts", "caller", "msg"}
    | {"name", "data_dir", "pid", "flags", "cluster_id", "engine", "members"}
)


class LocalCluster(Cluster):
    """Three members on fixed ports, whose logs go to this process.

    Args:
        directory: where their data directories are.
        offset: added to every port.

    Attributes:
        lines: of the members' logs; None after a member has ended.
    """

    def __init__(self, directory: Path, offset: int) -> None:
        super().__init__(Program.kvstore(engine=""), directory, size=0)
        self.lines: queue.Queue[tuple[MemberProcess, str | None]] = queue.Queue()
        for number, ports in enumerate(zip(CLIENT_PORTS, PEER_PORTS, strict=True), 1):
            self.new_member(f"node{number}", *(f"{HOST}:{port + offset}" for port in ports))

    def launch_guarded(self, member: MemberProcess, guardian: Guardian) -> None:
        member.process = guardian.start(
            self.command(member),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )

    def follow(self, member: MemberProcess) -> None:
        """Put a member's log into ``lines`` until its process ends."""
        process = member.process
        assert process is not None and process.stdout is not None
        with process:
            for line in process.stdout:
                self.lines.put((member, line.decode(errors="replace").rstrip()))
        self.lines.put((member, None))

    def print(self, member: MemberProcess, text: str, color: str | None = None) -> None:
        """Print a line with a member's name."""
        name = click.style(member.name, fg=COLORS[self.members.index(member)])
        click.echo(f"{name} | {click.style(text, fg=color)}")


def short_form(line: str) -> tuple[str, str | None]:
    """Return text and color for one line of a member's log."""
    try:
        event: dict[str, Any] = json.loads(line)
        text = str(event["msg"])
    except ValueError, KeyError, TypeError:
        return line, "red"
    details = " ".join(f"{key}={value}" for key, value in event.items() if key not in QUIET_FIELDS)
    return f"{text} {details}".rstrip(), LEVEL_COLORS.get(event.get("level", ""))


def instructions(cluster: LocalCluster) -> str:
    """Return example commands for another terminal."""
    kvctl = Path(sys.executable).parent / "kvctl"
    first, second, third = (member.client for member in cluster.members)
    pids = ", ".join(f"{m.name} {m.process.pid}" for m in cluster.members if m.process)
    return f"""
Three members are ready. Their console is at http://{first}/ui/

In another terminal:

  alias kvctl='{kvctl} --endpoints {first},{second},{third}'

  kvctl put greeting hello
  kvctl get greeting
  kvctl endpoint status -w table
  kvctl watch --prefix /config

The watch shows what you put in a third terminal:

  kvctl put /config/name raftyard

The same with etcd's client, or with curl:

  etcdctl --endpoints {first} get greeting
  curl -s http://{second}/health
  curl -s http://{third}/v3/kv/range -d '{{"key":"Z3JlZXRpbmc="}}'

To test a failure, run kill -9 with one of these process IDs: {pids}
Ctrl-C stops all three. Their data is kept in {cluster.directory}
"""


def run(cluster: LocalCluster, guardian: Guardian) -> int:
    """Run the cluster until Ctrl-C; return the exit status."""
    signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: signals.append(number))
    for member in cluster.members:
        cluster.launch_guarded(member, guardian)
        threading.Thread(target=cluster.follow, args=[member], daemon=True).start()
    starting = {member.name for member in cluster.members}
    running, stopping = len(starting), False
    while running:
        if signals and not stopping:
            stopping = True
            click.echo("stopping the members ...")
            stop_all([m.process for m in cluster.members if m.process], timeout_s=STOP_TIMEOUT_S)
        try:
            member, line = cluster.lines.get(timeout=SIGNAL_CHECK_S)
        except queue.Empty:
            continue
        if line is None:
            running -= 1
            if not stopping:
                _report_exit(cluster, member)
            continue
        cluster.print(member, *short_form(line))
        if READY in line and member.name in starting:
            starting.remove(member.name)
            if not starting:
                click.echo(instructions(cluster))
    click.echo(f"all members stopped; their data is kept in {cluster.directory}")
    return 0 if stopping else 1


def _report_exit(cluster: LocalCluster, member: MemberProcess) -> None:
    process = member.process
    assert process is not None
    code = process.returncode
    how = f"signal {signal.Signals(-code).name}" if code and code < 0 else f"exit status {code}"
    cluster.print(member, f"has stopped ({how}). To restart it:", "red")
    cluster.print(member, " ".join(cluster.command(member)))


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    default=Path("raftyard-run"),
    show_default=True,
    help="Directory for the members' data.",
)
@click.option("--fresh", is_flag=True, help="Delete the data of earlier runs.")
@click.option(
    "--port-offset",
    type=click.IntRange(0, 30_000),
    default=0,
    show_default=True,
    help="Number added to every port.",
)
def main(data_dir: Path, fresh: bool, port_offset: int) -> None:
    """Start a three-node kvstore cluster on this machine; Ctrl-C stops it.

    Clients connect to 127.0.0.1, ports 2379, 22379 and 32379. The members use ports 2380, 22380 and
    32380.
    """
    try:
        require_unix("the server")
    except UnsupportedSystem as error:
        raise click.ClickException(str(error)) from None
    addresses = [f"{HOST}:{port + port_offset}" for port in sorted(CLIENT_PORTS + PEER_PORTS)]
    used = list(filter(is_in_use, addresses))
    if used:
        raise click.ClickException(
            f"{', '.join(used)}: in use by another process, for example etcd. "
            "Stop it, or choose other ports:\n"
            f"  {sys.executable} -m kvstore.cli.cluster --port-offset 10000"
        )
    try:
        cluster = LocalCluster(data_dir.absolute(), port_offset)
    except OSError as error:
        raise click.ClickException(
            f"cannot create {data_dir.absolute()}: {error.strerror}; choose another --data-dir"
        ) from None
    if fresh:
        for member in cluster.members:
            shutil.rmtree(member.data, ignore_errors=True)
    click.echo(f"data: {cluster.directory}" + (" (fresh)" if fresh else ""))
    with guarded() as guardian:
        sys.exit(run(cluster, guardian))


if __name__ == "__main__":
    main()
