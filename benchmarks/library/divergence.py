"""How long a member whose state differs from the majority's keeps answering.

Three members run in their own processes. One command has another effect on one of them, and the
benchmark measures the time from its acknowledgement until that member logs that it has stopped.
Each round uses a new group, and begins at a random moment between two comparisons.
"""

from __future__ import annotations

import argparse
import contextlib
import logging
import multiprocessing
import os
import random
import statistics
import tempfile
import time
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Final

from consensus import MethodMachine, Replica, SyncClient, Table, command, proxy
from consensus.launcher.ports import free_addresses

BATCH_ROWS: Final = 5000
WARM_UP_S: Final = 4.0
"""The members measure the cost of a hash in this time, which decides how often they compare."""
TIMEOUT_S: Final = 900.0


class Stock(MethodMachine):
    def __init__(self) -> None:
        self.table: Table[int, str] = Table()
        self.dict: dict[int, str] = {}
        self.count = 0

    @command
    def fill(self, in_table: bool, first: int, end: int) -> None:
        rows = self.table if in_table else self.dict
        for key in range(first, end):
            rows[key] = f"{key:0100}"

    @command
    def add(self) -> None:
        self.count += 1

    @command
    def diverge(self) -> None:
        self.count += int(os.environ["BOX"])  # raftyard: allow


def run_member(name: str, peers: dict[str, str], port: str, home: Path, stopped: Event) -> None:
    class Listener(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if "answers no calls" in record.getMessage():
                stopped.set()

    os.environ["BOX"] = "12" if name == "c" else "6"
    logging.getLogger("consensus").addHandler(Listener())
    replica = Replica(name, peers, home / name, client_address=port)
    replica.replicate(Stock())
    with replica:
        time.sleep(2 * TIMEOUT_S)


def seconds_until_stop(container: str, rows: int, rate: float) -> float:
    """Run one round, with ``rate`` further commands a second."""
    addresses = free_addresses(6)
    peers, ports = dict(zip("abc", addresses, strict=False)), addresses[3:]
    context = multiprocessing.get_context("spawn")
    stopped = context.Event()
    with contextlib.ExitStack() as cleanup:
        home = Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        for name, port in zip(peers, ports, strict=True):
            member = context.Process(target=run_member, args=(name, peers, port, home, stopped))
            member.start()
            cleanup.callback(member.join)
            cleanup.callback(member.kill)
        client = cleanup.enter_context(SyncClient(ports[:2]))
        stock = proxy(client, Stock, timeout_s=TIMEOUT_S)

        def wait(seconds: float) -> bool:
            ends_s = time.monotonic() + seconds
            while (left_s := ends_s - time.monotonic()) > 0:
                if stopped.wait(1 / rate if rate else left_s):
                    return True
                if rate:
                    stock.add()
            return False

        stock.add()
        for first in range(0, rows, BATCH_ROWS):
            stock.fill(container == "table", first, min(rows, first + BATCH_ROWS))
        wait(WARM_UP_S * (1 + random.random()))
        stock.diverge()
        began_s = time.monotonic()
        if not wait(TIMEOUT_S):
            raise SystemExit(f"the member still answers after {TIMEOUT_S:g} s")
        return time.monotonic() - began_s


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, nargs="+", default=[0, 100_000])
    parser.add_argument("--rates", type=float, nargs="+", default=[0, 100], help="commands per s")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    print("| state | commands per s | median s | slowest s |\n|---|---:|---:|---:|")
    for rows in options.rows:
        for container in ("table", "dict") if rows else ("",):
            for rate in options.rates:
                times = [seconds_until_stop(container, rows, rate) for _ in range(options.rounds)]
                state = f"{rows:,} rows in a {container}" if rows else "one counter"
                figures = f"{statistics.median(times):.1f} | {max(times):.1f}"
                print(f"| {state} | {rate:g} | {figures} |", flush=True)


if __name__ == "__main__":
    main()
