"""Measures what the warning about the class of an argument adds to the CPU time of a call."""

from __future__ import annotations

import asyncio
import tempfile
import time
import timeit
from collections.abc import Callable
from statistics import median
from typing import Any, Final
from uuid import UUID

import click

from consensus import MethodMachine, Replica, command, query, with_options
from consensus.launcher.ports import free_addresses

TURNS: Final = 15
CALLERS: Final = 64
CALLS: Final = 640
CHECKS: Final = 20_000
ARGUMENTS: Final = {"account": UUID(int=7), "amount": 1}
"""Calls with only the types of JSON are checked once, and then cost nothing more."""


class Accounts(MethodMachine):
    """Its methods do nothing, so that the check has its largest share."""

    @command
    def credit(self, account: UUID, amount: int) -> None:
        """Do nothing."""

    @query
    def balance(self, account: UUID, amount: int) -> None:
        """Do nothing."""


def concurrently(method: Any) -> None:
    """Call a method from many coroutines, so that the calls share batches."""

    async def call_repeatedly() -> None:
        for _ in range(CALLS // CALLERS):
            await method.aio(**ARGUMENTS)

    async def run() -> None:
        await asyncio.gather(*(call_repeatedly() for _ in range(CALLERS)))

    asyncio.run(run())


def blocking(method: Any) -> None:
    """Call a method from this thread."""
    for _ in range(CALLS):
        method(**ARGUMENTS)


def call_s(load: Callable[[Any], None], method: Any) -> float:
    """Return the CPU time of a call, with its work on a group's only member."""
    began_s = time.process_time()
    load(method)
    return (time.process_time() - began_s) / CALLS


def check_s() -> float:
    """Return the CPU time of the check alone, which is below the noise of whole calls."""
    method = Accounts._raftyard_methods.get("credit")
    names = {"method": method, "arguments": ARGUMENTS, "shape": ("credit", False, UUID, int)}
    statement = "method.annotated.contradiction(arguments, shape)"
    return timeit.timeit(statement, timer=time.process_time, number=CHECKS, globals=names) / CHECKS


@click.command()
def main() -> None:
    """Measure what the check of an argument's class adds to the CPU time of a call."""
    with tempfile.TemporaryDirectory() as directory:
        replica = Replica(free_addresses(1)[0], directory=directory, timeout_s=60)
        accounts = replica.replicate(Accounts())
        local = with_options(accounts, consistency="serializable")
        loads = {
            "command": (concurrently, accounts.credit),
            "query": (concurrently, accounts.balance),
            "serializable query": (blocking, local.balance),
        }
        with replica:
            for name, load in loads.items():
                turns = [(call_s(*load), check_s()) for _ in range(TURNS)]
                call_us, check_us = (1e6 * median(each) for each in zip(*turns, strict=True))
                share = median(check / (call - check) for call, check in turns)
                click.echo(f"{name}: call {call_us:.1f} µs, check {check_us:.2f} µs, +{share:.2%}")


if __name__ == "__main__":
    main()
