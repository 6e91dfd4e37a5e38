"""Kills the leader of a group with a secret, while many clients hold a lock each through it."""

from __future__ import annotations

import secrets
import sys
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final, NamedTuple

from benchmarks.common.processes import GroupFailed, MemberProcess
from benchmarks.participants.groups import SECRET_FILE, cpu_s, running_group
from statemachines.recipes.leases import TTL_S

PROCESSES: Final = 4
ANSWER_TIMEOUT_S: Final = 120.0


class Failover(NamedTuple):
    """``recovery_s`` and the CPU times end when one query of every client has returned."""

    holders: int
    lost: int
    failed: int
    recovery_s: float
    handshakes: int
    members_cpu_s: float
    clients_cpu_s: float


def measure_failover(holders: int) -> Failover:
    """Measure one failover. The locks have the default time to live."""
    with running_group("Locks", secret=secrets.token_hex()) as cluster, ExitStack() as stack:
        leader, *survivors = cluster.members
        processes = []
        for number in range(min(PROCESSES, holders)):
            share = len(range(number, holders, PROCESSES))
            command = [sys.executable, "-m", "benchmarks.participants.holders", str(share)]
            command += [",".join(cluster.endpoints), str(cluster.directory / SECRET_FILE)]
            processes.append(MemberProcess(command, cluster.directory / f"holders{number}.log"))
            stack.callback(processes[-1].stop)
        _ask_all(processes, "connect")
        before = _ask_all(processes, "acquire")
        if before["lost"]:
            raise GroupFailed(f"{before['lost']} locks were lost before the failover")
        began_cpu_s, began_s = cpu_s(survivors), time.monotonic()
        cluster.kill(leader)
        recovered = _ask_all(processes, "query")
        members_cpu_s, recovery_s = cpu_s(survivors) - began_cpu_s, time.monotonic() - began_s
        time.sleep(max(0, TTL_S - recovery_s))  # a lock that is still held has then been renewed
        after = _ask_all(processes, "count")
    return Failover(
        holders=holders,
        lost=after["lost"],
        failed=after["failed"],
        recovery_s=recovery_s,
        handshakes=after["handshakes"] - before["handshakes"],
        members_cpu_s=members_cpu_s,
        clients_cpu_s=recovered["cpu_s"] - before["cpu_s"],
    )


def _ask_all(processes: Sequence[MemberProcess], what: str) -> Counter[str]:
    """Send a request to all processes at the same time, and return the sums of their figures."""
    with ThreadPoolExecutor(len(processes)) as pool:
        answers = pool.map(lambda process: process.ask(what, ANSWER_TIMEOUT_S), processes)
        return sum(map(Counter, answers), Counter[str]())
