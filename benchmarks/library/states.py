"""Measures how the cost of calls depends on the size of the state, in CPU time of one member.

Usage: ``python -m benchmarks.states [--scale 0.1] [--only dict] [--rounds 3]``. Each row is
measured with a tenth of its size, too. The member has the native engine and all default checks.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import pickle
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from statistics import median
from typing import Any, Final

from consensus import MethodMachine, Node, Replica, command, query, with_options
from consensus.codec import Table
from consensus.group.checks.hashing import StateHasher
from consensus.launcher.ports import free_addresses

TIMEOUT_S: Final = 600.0
LOADED_ROWS: Final = 2000
CALLERS: Final = 50
TURNS: Final = 5
"""Plain calls and calls with a key take turns, because the speed of a host varies."""

Figures = dict[str, float]


@dataclass
class Account:
    number: int
    owner: str
    balance: float
    notes: list[str]


def accounts(start: int, stop: int) -> dict[str, Account]:
    """Return the rows with these numbers."""
    return {f"a{n}": Account(n, f"owner {n}", n / 4, ["new"]) for n in range(start, stop)}


class Bank(MethodMachine):
    """Accounts in a ``dict`` or a ``Table``."""

    def __init__(self, has_table: bool = False) -> None:
        self.accounts: Any = Table() if has_table else {}

    @command
    def load(self, start: int, stop: int) -> None:
        self.accounts.update(accounts(start, stop))

    @command
    def deposit(self, number: int) -> None:
        self.accounts[f"a{number}"].balance += 1

    @command(atomic=True)
    def transfer(self, number: int) -> None:
        self.accounts["a0"].balance -= 1
        self.deposit(number)

    @query
    def balance(self, number: int) -> float:
        return float(self.accounts[f"a{number}"].balance)


@contextlib.contextmanager
def _bank(rows: int, has_table: bool) -> Iterator[tuple[Replica, Any]]:
    with tempfile.TemporaryDirectory() as directory:
        replica = Replica("a", {"a": free_addresses(1)[0]}, directory)
        bank: Any = with_options(replica.replicate(Bank(has_table)), timeout_s=TIMEOUT_S)
        with replica:
            for start in range(0, rows, LOADED_ROWS):
                bank.load(start, min(rows, start + LOADED_ROWS))
            replica.save_snapshot(TIMEOUT_S)
            yield replica, bank


def _cpu_s(function: Callable[..., Any], *args: Any) -> float:
    began_s = time.process_time()
    function(*args)
    return time.process_time() - began_s


def _call_us(call: Callable[[int], Any], count: int, callers: int = CALLERS) -> float:
    async def caller(first: int) -> None:
        for number in range(first, count, callers):
            await call(number)

    async def run() -> None:
        await asyncio.gather(*map(caller, range(callers)))

    return _cpu_s(asyncio.run, run()) / count * 1e6


def _longest_wait_s(replica: Replica, bank: Any) -> float:
    bank.deposit(0)
    saving, waits = threading.Thread(target=replica.save_snapshot, args=[TIMEOUT_S]), [0.0]
    saving.start()
    while saving.is_alive():
        waits.append(_cpu_s(bank.deposit, 0))
    return max(waits)


def _hash_wait_s(replica: Replica, bank: Any) -> float:
    """Make a hash due, and return the cost of the command that has to wait for it."""

    async def hasher_of(node: Node) -> StateHasher:
        return node.group.monitor.hasher

    hasher, waits = replica._run(hasher_of), []
    bank.deposit(0)
    hashed_ms = hasher.hashed_clock_ms
    while hasher.hashed_clock_ms == hashed_ms:
        hasher.due_ms = 0
        waits.append(_cpu_s(bank.deposit, 0))
    return max(waits)


def measure_dict(rows: int) -> Figures:
    """Compare dataclasses in a ``dict`` with ``pickle``, and with a state of one row."""
    pickle_s, commands = _cpu_s(pickle.dumps, accounts(0, rows)), max(CALLERS, rows)
    with _bank(1, False) as (_, bank):
        empty_us = _call_us(lambda _: bank.deposit.aio(0), commands)
    with _bank(rows, False) as (replica, bank):
        command_us = _call_us(lambda _: bank.deposit.aio(0), commands)
        snapshot_s = _cpu_s(replica.save_snapshot, TIMEOUT_S)
        return {
            "pickle.dumps, s": pickle_s,
            "longest wait, snapshot / pickle.dumps": _longest_wait_s(replica, bank) / pickle_s,
            "longest wait, hash / pickle.dumps": _hash_wait_s(replica, bank) / pickle_s,
            "snapshot / pickle.dumps": snapshot_s / pickle_s,
            "command / command with an empty state": command_us / empty_us,
        }


def measure_table(rows: int) -> Figures:
    """Compare a large table with one of at most 1,000 rows."""
    few = min(rows, 1000)
    with _bank(few, True) as (_, bank):
        small_us = _call_us(lambda number: bank.transfer.aio(number % few), 2 * few)
    with _bank(rows, True) as (replica, bank):
        large_us = _call_us(lambda number: bank.transfer.aio(number * 7919 % rows), 2 * few)
        return {
            "longest wait, s": max(_longest_wait_s(replica, bank), _hash_wait_s(replica, bank)),
            "atomic command, us": large_us,
            "atomic command / that with 1,000 rows": large_us / small_us,
        }


async def _until_idle() -> None:
    while True:
        began_s = time.process_time()
        await asyncio.sleep(0.3)
        if time.process_time() - began_s < 0.015:
            return


async def _watched_change_s(bank: Any, watches: int, changes: int) -> float:
    async def follow(stream: Any) -> None:
        async for _ in stream:
            pass

    async with contextlib.AsyncExitStack() as stack:
        streams = [await stack.enter_async_context(bank.balance.watch(n)) for n in range(watches)]
        for stream in streams[1:]:
            stack.callback(asyncio.create_task(follow(stream)).cancel)
        await anext(streams[0])
        await bank.deposit.aio(0)  # each watch runs once more, and records what it reads
        await anext(streams[0])
        await _until_idle()
        began_s = time.process_time()
        for _ in range(changes):
            await bank.deposit.aio(0)
            await anext(streams[0])
        return (time.process_time() - began_s) / changes


def measure_watches(watches: int) -> Figures:
    """Change one row while each row of a table has a watch."""
    with _bank(watches, True) as (_, bank):
        one_s, all_s = (asyncio.run(_watched_change_s(bank, n, 300)) for n in (1, watches))
    return {"change with one watch, us": one_s * 1e6, "all watches / one watch": all_s / one_s}


def measure_keys(calls: int) -> Figures:
    """Compare calls that each have an idempotency key with plain calls."""

    def keyed(_: int) -> Any:
        return with_options(bank, idempotency_key=str(next(keys))).deposit.aio(0)

    keys, plain_us, keyed_us = itertools.count(), 0.0, 0.0
    with _bank(1, False) as (_, bank):
        for _turn in range(TURNS):
            plain_us += _call_us(lambda _: bank.deposit.aio(0), max(1, calls // TURNS)) / TURNS
            keyed_us += _call_us(keyed, max(1, calls // TURNS)) / TURNS
    return {"plain call, us": plain_us, "call with a key / plain call": keyed_us / plain_us}


MEASUREMENTS: Final[dict[str, tuple[Callable[[int], Figures], int]]] = {
    "dict": (measure_dict, 100_000),
    "table": (measure_table, 1_000_000),
    "watches": (measure_watches, 1000),
    "keys": (measure_keys, 20_000),
}


def main() -> None:
    """Print the figures for both sizes."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="factor for all sizes")
    parser.add_argument("--only", choices=MEASUREMENTS, action="append")
    parser.add_argument("--rounds", type=int, default=1, help="print the medians of so many")
    options = parser.parse_args()
    for name in options.only or MEASUREMENTS:
        measure, size = MEASUREMENTS[name]
        sizes = [max(1, round(size * options.scale * share)) for share in (0.1, 1)]
        rounds = [list(map(measure, sizes)) for _ in range(options.rounds)]
        print(f"{name:<44}{sizes[0]:>10,}{sizes[1]:>10,}")
        for figure in rounds[0][0]:
            tenth, whole = (median(each[size][figure] for each in rounds) for size in (0, 1))
            print(f"  {figure:<42}{tenth:>10.3f}{whole:>10.3f}", flush=True)


if __name__ == "__main__":
    main()
