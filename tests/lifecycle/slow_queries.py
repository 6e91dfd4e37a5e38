"""Queries that take long, while the other steps of a history run.

On a busy host any call may be slow, so no duration is asserted. Instead the query does not end
before its member's event loop has turned, which a member that it blocks can never do.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from dataclasses import dataclass, field
from typing import Any

from hypothesis import strategies as st

from consensus import MethodMachine, command, query
from consensus.testing.lifecycle import Subject, Violation
from consensus.testing.lifecycle.calls import attempt, prepare, target_of
from consensus.testing.lifecycle.registry import Choices, Work, operation
from consensus.testing.lifecycle.run import MemberState, Run, Skip
from consensus.types import Consistency

MACHINE = "Reports"
FAILOVER_S = 2.0
"""After so long, a client leaves a member that does not answer."""
TURN_S = 0.02
SMOOTH_S = 0.2
"""If each turn has taken less, the member was never silent for long enough to be left."""


@dataclass
class SlowQuery:
    run: Run
    duration_s: float
    members: list[str] = field(default_factory=list)
    longest_turn_s: float = 0.0

    def work(self, machine: Any) -> None:
        members = list(self.run.members.values())
        member = next((each for each in members if each.machines.get(MACHINE) is machine), None)
        if member is None:  # the model
            return
        self.members.append(member.name)
        ends_s = (turned_s := time.monotonic()) + self.duration_s
        while self._wait_for_turn(member) and turned_s < ends_s:
            self.longest_turn_s = max(self.longest_turn_s, time.monotonic() - turned_s)
            turned_s = time.monotonic()
            time.sleep(TURN_S)

    def _wait_for_turn(self, member: MemberState) -> bool:
        replicas, turned = self.run.group.replicas, threading.Event()
        if (replica := replicas.get(member.name)) is None:
            return False
        with contextlib.suppress(RuntimeError):  # the loop is closed
            replica._started().thread.loop.call_soon_threadsafe(turned.set)
        ends_s = time.monotonic() + self.run.patience_s / 2
        while not turned.wait(TURN_S):
            if replicas.get(member.name) is not replica or self.run.records.violations:
                return False
            if time.monotonic() > ends_s:
                details = f"{member.name} sends no heartbeat and no answer during a query"
                self.run.records.violations.append(Violation(2, "query stops its member", details))
        return True


class _Pending:
    """Holds the slow queries by their numbers."""

    numbers = itertools.count(1)
    queries: dict[int, SlowQuery] = {}  # noqa: RUF012


class Reports(MethodMachine):
    def __init__(self) -> None:
        self.total = 0

    @command
    def add(self) -> int:
        self.total += 1
        return self.total

    @query
    def report(self, number: int) -> tuple[int, int]:
        """Return the total twice. They differ if a command has run in between."""
        before = self.total
        if slow := _Pending.queries.get(number):
            slow.work(self)
        return before, self.total


def subject() -> Subject:
    return Subject(Reports, arguments={"report": {"number": st.just(0)}})


@operation(
    5,
    member=Choices.member_or_leader,
    via=["replica", "coroutine", "sync_client", "client", "http"],
    serializable=[False, True],
    duration_s=[0.02] * 8 + [0.1] * 4 + [0.6] * 3 + [FAILOVER_S + 0.5],
)
def slow_query(
    run: Run,
    member: int | str = 0,
    via: str = "replica",
    serializable: bool = False,
    duration_s: float = 0.02,
) -> Work | None:
    """Call a slow query. The longest runs alone, so that its client has no reason to repeat it."""
    if MACHINE not in run.subjects:
        raise Skip
    if is_alone := duration_s > FAILOVER_S:
        run.settle()
    consistency = Consistency.SERIALIZABLE if serializable else Consistency.LINEARIZABLE
    timeout_s = run.patience_s if is_alone else 1 + duration_s
    target = target_of(
        run, MACHINE, run.member(member), consistency=consistency, timeout_s=timeout_s
    )
    number, slow = next(_Pending.numbers), SlowQuery(run, duration_s)
    caller, begin = prepare(run, target, "report", {"number": number}, via)

    def work() -> None:
        _Pending.queries[number] = slow
        try:
            attempt(run, caller, begin())
        finally:
            del _Pending.queries[number]

    if not is_alone:
        return work
    before = _leadership(run)
    work()
    is_undisturbed = slow.longest_turn_s < SMOOTH_S and _leadership(run) == before
    if len(slow.members) > 1 and is_undisturbed and all(leader for _, leader in before):
        raise Violation(2, "slow query runs again", f"it has run on {', '.join(slow.members)}")
    return None


def _leadership(run: Run) -> list[tuple[int, str | None]]:
    statuses = [replica.status().engine for replica in run.group.replicas.values()]
    return [(each.term, each.leader) for each in statuses]
