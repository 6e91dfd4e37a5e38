"""Starts three members of one system and measures them."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import attrs

from benchmarks.common.figures import cpu_seconds, ratio
from benchmarks.common.interrupts import held_back
from benchmarks.common.machine import ROOT
from benchmarks.common.peers import SETUP_BIN
from benchmarks.common.processes import MemberProcess
from benchmarks.common.slowsync import sync_delay_prefix
from benchmarks.library.member import RAFTYARD, add_in_tasks, counter_class, summarize
from consensus import Client, proxy
from consensus.launcher.ports import free_addresses
from consensus.runtime.concurrency.starvation import RECOMMENDED_S

HASHICORP: Final = "hashicorp/raft"
DRAGONBOAT: Final = "dragonboat"
GO_PROGRAMS: Final = {HASHICORP: SETUP_BIN / "hashicorp", DRAGONBOAT: SETUP_BIN / "dragonboat"}
CHECKOUT: Final = "other checkout"
OTHER_PYTHON: Final = "other Python"
THREADS_MAX: Final = 64
CLIENT_CALLERS: Final = 64
TIMEOUT_S: Final = 30.0

Rows = Iterator[tuple[str, float | None]]
"""The heading of each row with the figure of one system."""


@attrs.frozen
class Run:
    """One system with the settings of the command line."""

    system: str
    callers: Sequence[int]
    seconds: float
    sync_delay_ms: float
    checkout: Path | None
    python: Path | None

    @contextlib.contextmanager
    def group(self, options: Sequence[dict[str, Any]] = ({},) * 3) -> Iterator[list[MemberProcess]]:
        """Yield three members that have each applied a command."""
        addresses, members = free_addresses(3), []
        with contextlib.ExitStack() as running:
            directory = running.enter_context(tempfile.TemporaryDirectory(prefix="raftyard-bench-"))
            with held_back():
                for index, own in enumerate(addresses):
                    command = [
                        *sync_delay_prefix(self.sync_delay_ms),
                        *self._program(options[index]),
                    ]
                    command += [f"{directory}/{index}", own, *{*addresses} - {own}]
                    members.append(MemberProcess(command, Path(directory, f"{index}.log")))
                    running.callback(members[-1].stop)
            for member in members:
                member.ask("status", TIMEOUT_S)
            yield members

    def load(
        self, members: list[MemberProcess], style: str, callers: int, **reads: str
    ) -> dict[str, float]:
        """Call inside the leader."""
        leader, timeout_s = _leader(members), self.seconds + TIMEOUT_S
        return leader.ask(style, timeout_s, callers=callers, seconds=self.seconds, **reads)

    def _program(self, options: dict[str, Any]) -> list[str]:
        if self.system in GO_PROGRAMS:
            return [str(GO_PROGRAMS[self.system])]
        system = RAFTYARD if self.system in (CHECKOUT, OTHER_PYTHON) else self.system
        root = self.checkout if self.system == CHECKOUT else ROOT
        script = str(Path(__file__).with_name("member.py"))
        return [
            "env",
            f"PYTHONPATH={root}",
            str(self.python) if self.system == OTHER_PYTHON else sys.executable,
            "-P",
            script,
            system,
            json.dumps(options),
        ]


def idle(run: Run) -> Rows:
    """Callers inside the leader, in a program that does nothing else."""
    began_s = time.monotonic()
    with run.group() as members:
        yield "start to first result, ms", (time.monotonic() - began_s) * 1000
        pids = [member.process.pid for member in members]
        loads = [("threads", count) for count in run.callers if count <= THREADS_MAX]
        for style, count in (*loads, *(("asynchronous", count) for count in run.callers)):
            before_s = cpu_seconds(pids)
            load = run.load(members, style, count)
            cpu_us = (cpu_seconds(pids) - before_s) * 1e6
            yield f"{style}, {count:,}: commands/s", _rate(load)
            yield f"{style}, {count:,}: p99 µs", load["p99_ms"] * 1000
            yield f"{style}, {count:,}: CPU µs", ratio(cpu_us, load["count"])


def busy(run: Run) -> Rows:
    """One caller inside the leader, next to a thread that computes."""
    if run.system in GO_PROGRAMS:  # Go has no GIL
        return
    with run.group() as members:
        idle_rate = _rate(run.load(members, "threads", 1))
        yield "busy, 1: commands/s", _rate(run.load(members, "busy", 1))
    if run.system == RAFTYARD:
        with run.group([{"switch_interval_s": RECOMMENDED_S}] * 3) as members:
            rate = _rate(run.load(members, "busy", 1))
        yield "busy with switch_interval_s, 1: commands/s", rate
        yield "busy with switch_interval_s, 1: % of idle", ratio(100 * rate, idle_rate)


def client(run: Run) -> Rows:
    """Callers in a fourth process, which share a ``Client``."""

    async def call(address: str) -> float:
        async with Client([address]) as connected:
            add = proxy(connected, counter_class(), timeout_s=TIMEOUT_S).add.aio
            await add(1)
            until_s = time.monotonic() + run.seconds
            return _rate(summarize(await add_in_tasks(add, CLIENT_CALLERS, until_s)))

    if run.system != RAFTYARD:
        return
    addresses = free_addresses(3)
    with run.group([{"client_address": each} for each in addresses]) as members:
        inside = _rate(run.load(members, "asynchronous", CLIENT_CALLERS))
        for role, offset in (("leader", 0), ("follower", 1)):
            rate = asyncio.run(call(addresses[members.index(_leader(members)) - offset]))
            yield f"client of {role}, {CLIENT_CALLERS}: commands/s", rate
            yield f"client of {role}, {CLIENT_CALLERS}: % of inside", ratio(100 * rate, inside)


def reads(run: Run) -> Rows:
    """One thread of the leader that reads by key, and one caller of commands next to it."""
    if run.system not in (RAFTYARD, CHECKOUT, OTHER_PYTHON):
        return
    with run.group([{"database": True}] * 3) as members:
        for machine in "memory", "SQLite":
            for consistency in "linearizable", "serializable":
                rate = _rate(
                    run.load(members, "reads", 1, machine=machine, consistency=consistency)
                )
                yield f"{consistency} read, {machine}: µs", ratio(1e6, rate)
            load = run.load(members, "threads", 1, machine=machine, consistency="serializable")
            yield f"next to serializable reads, {machine}: commands/s", _rate(load)


SCENARIOS: Final[dict[str, Callable[[Run], Rows]]] = {
    each.__name__: each for each in (idle, busy, client, reads)
}


def _leader(members: list[MemberProcess]) -> MemberProcess:
    return max(members, key=lambda member: member.ask("status")["leads"])


def _rate(load: dict[str, float]) -> float:
    return load["count"] / load["seconds"] if load["count"] else 0.0
