"""Fixed histories for planted defects that random seeds rarely find."""

from __future__ import annotations

import asyncio
import threading
import time
from typing import Any
from unittest.mock import patch

from consensus import MethodMachine, Table, command, query
from consensus.deployment.switch.handover import Handover
from consensus.testing.lifecycle import History, Setup, Step, Violation, calls
from consensus.testing.lifecycle.registry import invariant, operation
from consensus.testing.lifecycle.replay import ModelReplay
from consensus.testing.lifecycle.run import RETRY_S, Run
from tests.lifecycle.switches.programs import Program
from tests.lifecycle.switches.run import SwitchRun
from tests.waiting import wait_until_sync

TRIAL_ELECTIONS = 10
"""The duration of a slow trial, in election timeouts."""


@operation(0)
def slow_down_trials(run: SwitchRun) -> None:
    """Let the trial of a bad release last long enough for the leader to see all members."""
    host, passes = run.host, run.host.passes

    def passes_slowly(program: Program, name: str) -> bool:
        ends_s = time.monotonic() + TRIAL_ELECTIONS * run.election_s
        while program not in host.used_programs() and time.monotonic() < ends_s:
            if host.has_ended.wait(RETRY_S):
                break
        return passes(program, name)

    host.passes = passes_slowly


@operation(0)
def deploy_with_late_handovers(run: SwitchRun) -> None:
    """Restart all members, and keep the leader's migrated state from the others for a while.

    Otherwise, they could get it between the acknowledgement of a command and the check.
    """
    program, take_state = run.programs[-1], Handover._take_state

    async def take_state_before_migration(handover: Handover, index: int) -> None:
        if program not in run.host.migrated:
            await take_state(handover, index)

    with patch.object(Handover, "_take_state", take_state_before_migration):
        run.install(list(run.members.values()), program)
        run.until(4, "followers do not fail", lambda: len(run.host.failed.get(program, ())) < 2)
        leader = [name in run.host.failed[program] for name in run.members].index(False)
        ends_s = time.monotonic() + run.patience_s
        while time.monotonic() < ends_s:
            if calls.command(run, "Till", "sell", {"item": 1}, member=leader)():
                run.check_majority_has_migrated(program)
            time.sleep(RETRY_S)


@operation(0)
def query_during_old_read_index(run: Run) -> None:
    """Query a member while it waits for a ReadIndex from before a command that it has missed."""
    reader = run.member(1)
    host = run.replica(reader)._started()
    node, loop = host.runner.node, host.thread.loop
    reads, read_index = node._reads, node.engine.read_index
    has_index, may_return = threading.Event(), asyncio.Event()

    async def delayed(timeout_s: float) -> int:
        index = await read_index(timeout_s)
        if asyncio.current_task() is reads._task:
            await reads._applier.wait_applied(index)
            has_index.set()
            await may_return.wait()
        return index

    def begin_query() -> threading.Thread:
        target = calls.target_of(run, "Shop", reader, timeout_s=run.patience_s)
        caller, begin = calls.prepare(run, target, "read", {}, "replica")
        return run.begin("query", lambda: calls.attempt(run, caller, begin()))

    with patch.object(node.engine, "read_index", delayed):
        first = begin_query()
        wait_until_sync(has_index.is_set, run.patience_s, "the ReadIndex")
        run.group.partition(reader.name)
        calls.command(run, "Shop", "order", {"customer": "a"}, timeout_s=run.patience_s)()
        begin_query()
        wait_until_sync(lambda: bool(reads._next), run.patience_s, "the second query")
        loop.call_soon_threadsafe(may_return.set)
        first.join(run.patience_s)
        run.group.heal()


class Ledger(MethodMachine):
    """Only ``UsedTables.undo`` protects its tables. An atomic command would also restore a copy."""

    def __init__(self) -> None:
        self.debits: Table[int, Any] = Table()
        self.credits: Table[int, Any] = Table()

    @command
    def book(self, is_storable: bool) -> None:
        self.debits.setdefault(0, []).append(1)
        self.credits.setdefault(0, []).append(1 if is_storable else object())

    @query
    def count(self) -> int:
        return len(self.debits.get(0, ()))


@invariant
def each_debit_has_a_credit(run: Run, replay: ModelReplay) -> None:
    """The model has the same ``Table`` as the members, so a comparison with it finds nothing."""
    ledger = model.machine if (model := replay.models.get("Ledger")) else None
    if isinstance(ledger, Ledger) and ledger.debits.get(0) != ledger.credits.get(0):
        raise Violation(1, "wrong table", "a failed command has left a debit without a credit")


def _command(machine: str, method: str, **arguments: Any) -> Step:
    return Step("command", machine=machine, method=method, arguments=arguments, timeout_s=30)


UNSTORABLE_ROW = History(
    Setup(size=1, founders=1),
    [_command("Ledger", "book", is_storable=each) for each in (True, False)],
)
OLD_READ_INDEX = History(
    Setup(),
    [_command("Shop", "order", customer="a"), Step("settle"), Step("query_during_old_read_index")],
)
ONLY_LEADER_MIGRATES = History(
    Setup(("Till",)),
    [
        Step("check_and_begin", change="late host", hosts="followers"),
        Step("deploy_with_late_handovers"),
    ],
)
BURST = History(Setup(), [Step("burst", machine="Shop", method="order")])
SLOW_FAILING_TRIAL = History(
    Setup(("Till",)),
    [
        _command("Till", "sell", item=1),
        Step("slow_down_trials"),
        Step("begin_switch", change="raises", timeout_s=30),
        Step("await_begin"),
        Step("deploy"),
        Step("end_switch"),
    ],
)
