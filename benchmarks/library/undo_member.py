"""One member of ``undo``: ``python undo_member.py DIRECTORY ADDRESS...``.

It answers one JSON request per line, and runs in any release from 0.12 on.
"""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from benchmarks.library.member import add_in_tasks, call_until, counter_class, summarize
from benchmarks.library.undo_jobs import JobLoads
from consensus import Entry, MethodMachine, Replica, command, with_options
from examples.shop.shop import Line, Shop

CALLERS: Final = 64


@dataclass
class Account:
    owner: str
    balance: int = 0


def credit(accounts: dict[int, Account], number: int) -> None:
    accounts[number].balance += 1


class Bank(MethodMachine):
    def __init__(self, size: int = 0) -> None:
        self.accounts = {number: Account(f"owner {number}") for number in range(size)}

    @command
    def one_key(self, number: int) -> None:
        self.accounts[number].balance += 1

    @command
    def pop(self, number: int) -> None:
        self.accounts[number] = self.accounts.pop(number)

    @command
    def helper(self, number: int) -> None:
        credit(self.accounts, number)


def command_us(form: str, size: int, seconds: float) -> float:
    """Return the CPU time of applying one command of a ``Bank`` that belongs to no member."""
    names: dict[str, Any] = dict(globals())
    if form == "no_source":
        exec(inspect.getsource(Bank), names)
        form = "one_key"
    kind = names["Bank"]
    entry = Entry(1, 1, 0, kind._raftyard_methods.prepare(kind.encode(form, number=1)))
    apply = functools.partial(kind(size).apply, entry)
    apply()  # it reads the source
    began_s = time.thread_time()
    count = len(call_until(apply, time.monotonic() + seconds)) - 1
    return (time.thread_time() - began_s) / count * 1e6


def main() -> None:
    directory, own, *others = sys.argv[1:]
    replica = Replica(own, others, Path(directory))
    counter, shop = replica.replicate(counter_class()()), replica.replicate(Shop())
    lines = [Line(item="tea", count=1)]
    commands = {"counter": counter.add.aio, "shop": lambda _: shop.place.aio("ann", lines)}
    read = functools.partial(with_options(shop, consistency="serializable").available, "tea")
    jobs = JobLoads(replica)
    with replica:
        with_options(shop, timeout_s=30).restock(Line(item="tea", count=10**9))
        for request in map(json.loads, sys.stdin):
            what, seconds, figure = request["ask"], request.get("seconds", 0), 0.0
            figures = jobs.measure(what, request["count"]) if "count" in request else {}
            if "size" in request:
                figure = command_us(what, request["size"], seconds)
            elif seconds:
                until_s = time.monotonic() + seconds
                load = summarize(
                    asyncio.run(add_in_tasks(commands[what], CALLERS, until_s))
                    if what in commands
                    else [call_until(read, until_s)]
                )
                figure = load["count"] / load["seconds"]
            leads = replica.status().engine.leader == replica.name
            print(json.dumps({"leads": leads, "figure": figure, **figures}), flush=True)


if __name__ == "__main__":
    main()
