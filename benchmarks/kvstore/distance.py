"""Measures the latency of puts at the leader and at a follower on a slow network.

``chaos.toxid`` delays every message between members; messages of clients are not delayed. This
shows the number of round trips per put. kvstore and etcd alternate, each with a new cluster.

    python -m benchmarks.distance --delay 5
"""

from __future__ import annotations

import base64
import json
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final, TextIO

import attrs
import click
from rich.console import Console

from benchmarks.common.interrupts import end_on_signals
from benchmarks.common.tables import Sheet
from benchmarks.kvstore.rounds import BenchmarkFailed, Client, generate, in_turn, start
from benchmarks.kvstore.sidebyside import programs_of
from chaos.cluster.proxies import Proxies
from chaos.cluster.proxyserver import ProxyServer
from consensus.launcher.cluster import Cluster, MemberProcess
from kvstore.launcher import Program

LIMIT_S: Final = 60.0
ELECTION_TIMEOUT_S: Final = 30.0
PLACES: Final = ("leader", "follower")


class DelayedCluster(Cluster):
    """A cluster whose members reach each other through proxies only."""

    def __init__(self, program: Program, directory: Path, proxies: Proxies, delay_ms: int) -> None:
        super().__init__(program, directory)
        self._seen: dict[str, str] = {}
        for member in self.members:
            self._seen[member.peer] = proxies.create(member.name, upstream=member.peer)
            for stream in ("upstream", "downstream"):
                proxies.add_toxic(member.name, "latency", {"latency": delay_ms}, stream)

    def command(self, member: MemberProcess) -> list[str]:
        """Return a command line that listens on the member's address and advertises its proxy."""
        command = super().command(member)
        for option in ("--initial-advertise-peer-urls", "--initial-cluster"):
            place = command.index(option) + 1
            for peer, seen in self._seen.items():
                command[place] = command[place].replace(peer, seen)
        return command


def endpoints_by_role(cluster: Cluster) -> dict[str, str]:
    """Return the client addresses of the leader and of a follower, once there is a leader.

    Raises:
        BenchmarkFailed: nobody leads in time.
    """
    deadline = time.monotonic() + ELECTION_TIMEOUT_S
    while time.monotonic() < deadline:
        found = {}
        for endpoint in cluster.endpoints:
            status = ask(endpoint, "/v3/maintenance/status", {})
            leads = status.get("leader") == status["header"]["member_id"]
            found["leader" if leads else "follower"] = endpoint
        if len(found) == len(PLACES):
            return found
        time.sleep(0.1)
    raise BenchmarkFailed(f"{cluster.program.name} has no leader")


def ask(endpoint: str, path: str, request: object) -> dict[str, Any]:
    """Call a method through the JSON gateway, which both systems have.

    Raises:
        BenchmarkFailed: it was refused, or not answered in time.
    """
    call = urllib.request.Request(f"http://{endpoint}{path}", json.dumps(request).encode())
    try:
        with urllib.request.urlopen(call, timeout=LIMIT_S) as answer:
            document: dict[str, Any] = json.load(answer)
            return document
    except (urllib.error.URLError, OSError) as error:
        raise BenchmarkFailed(f"{endpoint}{path}: {error}") from None


@attrs.frozen(slots=True)
class Found:
    """The median time of a put in one round, in milliseconds."""

    round: int
    system: str
    place: str
    p50_ms: float


def measure(
    number: int, program: Program, client: Client, delay_ms: int, seconds: float, directory: Path
) -> Iterator[Found]:
    """Start a cluster with delayed links, and put at its leader and at a follower."""
    server = ProxyServer(directory / "proxies.log")
    server.start()
    try:
        cluster = DelayedCluster(
            program, directory / program.name, Proxies(server.address), delay_ms
        )
        try:
            start(cluster)
            key = base64.b64encode(b"warm").decode()
            ask(cluster.endpoints[0], "/v3/kv/put", {"key": key, "value": key})
            for place, endpoint in endpoints_by_role(cluster).items():
                options = {"endpoints": endpoint, "operation": "put", "callers": 1}
                options |= {"warmup": 0.5, "seconds": seconds}
                load, _ = generate(client, options, cluster, LIMIT_S + seconds)
                yield Found(number, program.name, place, load["p50_ms"])
        finally:
            cluster.stop()
    finally:
        server.stop()


def sheet_of(found: Sequence[Found], delay_ms: int) -> Sheet:
    """Return the medians over the rounds, also as multiples of the message delay."""
    rows = []
    for system in dict.fromkeys(each.system for each in found):
        for place in PLACES:
            ms = median(
                each.p50_ms for each in found if (each.system, each.place) == (system, place)
            )
            rows.append((system, place, f"{ms:.1f}", f"{ms / delay_ms:.1f}"))
    return Sheet(("system", "put at", "p50 ms", "ways"), tuple(rows), texts=2)


@click.command(help=(__doc__ or "").partition("\n\n")[0])
@click.option(
    "--delay",
    "delay_ms",
    default=5,
    show_default=True,
    type=click.IntRange(1, 1000),
    help="Milliseconds that a message between two members takes.",
)
@click.option("--rounds", default=3, show_default=True, type=click.IntRange(min=1))
@click.option("--seconds", default=3.0, show_default=True, type=click.FloatRange(min=0.1))
@click.option(
    "--json", "json_file", type=click.File("w", lazy=False), help="Write all figures here."
)
@click.option("--markdown", is_flag=True, help="Print Markdown, as in the README.")
def main(
    delay_ms: int, rounds: int, seconds: float, json_file: TextIO | None, markdown: bool
) -> None:
    """Measure the latency of puts with delayed messages between members."""
    end_on_signals()
    console = Console(stderr=True)
    programs = programs_of(["native"], console)
    client = Client.go() or Client.python()
    found: list[Found] = []
    try:
        for number in range(1, rounds + 1):
            for program in in_turn(programs, number):
                with tempfile.TemporaryDirectory(prefix="raftyard-bench-") as directory:
                    for one in measure(number, program, client, delay_ms, seconds, Path(directory)):
                        found.append(one)
                        console.print(
                            f"round {number} {one.system} at the {one.place}: {one.p50_ms:.1f} ms"
                        )
    except BenchmarkFailed as error:
        raise click.ClickException(str(error)) from None
    about = f"puts of one caller; a message between members takes {delay_ms} ms"
    sheet_of(found, delay_ms).show(about, markdown=markdown)
    if json_file is not None:
        figures = [attrs.asdict(each) for each in found]
        json.dump({"delay_ms": delay_ms, "measurements": figures}, json_file, indent=1)


if __name__ == "__main__":
    main()
