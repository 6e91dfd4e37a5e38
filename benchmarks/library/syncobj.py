"""The same program on PySyncObj and on ``consensus.syncobj``: ``python -m benchmarks.syncobj``.

Three processes on loopback replicate a ``ReplDict`` of 1,000 keys with values of 100 bytes, with a
journal and a dump. A follower makes the calls. Only ``consensus.syncobj`` syncs them to disk.
"""

from __future__ import annotations

import argparse
import importlib
import itertools
import json
import logging
import multiprocessing
import statistics
import tempfile
import threading
import time
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Final

from chaos.cluster.proxyserver import free_ports

SYSTEMS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "PySyncObj": ("pysyncobj", {}),
    "PySyncObj, appendEntriesUseBatch=False": ("pysyncobj", {"appendEntriesUseBatch": False}),
    "consensus.syncobj": ("consensus.syncobj", {}),
}
KEYS: Final = 1000
VALUE: Final = "v" * 100
TIMEOUT_S: Final = 60.0


class Member:
    """One member and the measurements that run in its process."""

    def __init__(
        self, system: str, own: str, addresses: list[str], directory: str, password: str | None
    ) -> None:
        package, settings = SYSTEMS[system]
        self._library = library = importlib.import_module(package)
        self._table = importlib.import_module(f"{package}.batteries").ReplDict()
        conf = library.SyncObjConf(
            journalFile=f"{directory}/{own}.journal",
            fullDumpFile=f"{directory}/{own}.dump",
            bindAddress=own,
            connectionRetryTime=0.2,
            password=password,
            **settings,
        )
        self._node = library.SyncObj(own, addresses, conf, [self._table])

    def write(self) -> str:
        """Repeat a call until it is applied; return the leader."""
        while True:
            try:
                self._table.set(0, VALUE, sync=True, timeout=5)
            except self._library.SyncObjException:
                continue
            if leader := self._node._getLeader():
                return str(leader)

    def cpu_s(self) -> float:
        return time.process_time()

    def latency_ms(self, seconds: float) -> float:
        """Return the median time of calls that are made one after another."""
        times = [time.monotonic()]
        while times[-1] < times[0] + seconds:
            self.write()
            times.append(time.monotonic())
        return 1000 * statistics.median(end - begin for begin, end in itertools.pairwise(times))

    def load(self, seconds: float, outstanding: int) -> tuple[int, float]:
        """Keep calls outstanding; return how many were acknowledged, and in how many seconds."""
        acknowledged = 0
        ended = threading.Event()

        def call_again(_: object, reason: int) -> None:
            nonlocal acknowledged
            acknowledged += reason == 0
            if not ended.is_set():
                self._table.set(acknowledged % KEYS, VALUE, callback=call_again)

        began_s = time.monotonic()
        for number in range(outstanding):
            self._table.set(number % KEYS, VALUE, callback=call_again)
        time.sleep(seconds)
        ended.set()
        self.write()
        return acknowledged, time.monotonic() - began_s


def serve(pipe: Connection, *arguments: Any) -> None:
    logging.disable()
    member = Member(*arguments)
    while True:
        name, args = pipe.recv()
        pipe.send(getattr(member, name)(*args))


def measure(system: str, directory: str, options: argparse.Namespace) -> dict[str, float]:
    """Return the figures of one new cluster."""
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    context = multiprocessing.get_context("spawn")
    pipes, processes = {}, {}

    def ask(address: str, name: str, *args: Any) -> Any:
        pipes[address].send((name, args))
        if not pipes[address].poll(TIMEOUT_S + options.seconds):
            raise SystemExit(f"{system}: {name} did not end; try a smaller --outstanding")
        return pipes[address].recv()

    def leader_and_follower() -> tuple[str, str]:
        *_, leader = (ask(address, "write") for address in addresses)
        return leader, next(address for address in addresses if address != leader)

    try:
        for address in addresses:
            pipes[address], other_end = context.Pipe()
            arguments = (other_end, system, address, addresses, directory, options.password)
            processes[address] = context.Process(target=serve, args=arguments)
            processes[address].start()
        _, follower = leader_and_follower()
        figures = {"one call at a time, ms": ask(follower, "latency_ms", options.seconds)}
        for outstanding in options.outstanding:
            before_s = sum(ask(address, "cpu_s") for address in addresses)
            calls, seconds = ask(follower, "load", options.seconds, outstanding)
            cpu_s = sum(ask(address, "cpu_s") for address in addresses) - before_s
            figures[f"{outstanding} outstanding, calls/s"] = calls / seconds
            figures[f"{outstanding} outstanding, CPU µs/call"] = 1e6 * cpu_s / max(calls, 1)
        leader, follower = leader_and_follower()
        processes[leader].kill()
        began_s = time.monotonic()
        ask(follower, "write")
        figures["first call after kill -9 of the leader, ms"] = 1000 * (time.monotonic() - began_s)
        return figures
    finally:
        for process in processes.values():
            process.kill()
            process.join()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=3, help="duration of each measurement")
    parser.add_argument("--rounds", type=int, default=3, help="the table shows their medians")
    parser.add_argument("--outstanding", type=int, nargs="+", default=[100, 10_000])
    parser.add_argument("--password", help="encrypt the connections")
    parser.add_argument("--json", type=Path, help="write the figures of all rounds to this file")
    options = parser.parse_args()
    if min(options.seconds, options.rounds, *options.outstanding) <= 0:
        parser.error("--seconds, --rounds and --outstanding must be positive")
    results: dict[str, list[dict[str, float]]] = {system: [] for system in SYSTEMS}
    for _ in range(options.rounds):
        for system, rounds in results.items():
            with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
                rounds.append(measure(system, directory, options))
    print(f"| | {' | '.join(SYSTEMS)} |\n|---|{'---:|' * len(SYSTEMS)}")
    for name in results["PySyncObj"][0]:
        medians = (statistics.median(each[name] for each in rounds) for rounds in results.values())
        print(f"| {name} | {' | '.join(f'{median:,.1f}' for median in medians)} |")
    if options.json:
        options.json.write_text(json.dumps(results, indent=1))


if __name__ == "__main__":
    main()
