"""Bursts of more commands than the group can apply, during which the next step takes effect.

The model verifies each outcome, so a command that was rejected must not be in the log. Bursts have
their own random numbers, and are inserted between the steps that a seed has without them.
"""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Iterable, Iterator
from functools import partial
from random import Random
from typing import Any
from unittest import mock

from consensus.errors import QueueFull
from consensus.testing.lifecycle import Lifecycle, Result, Setup, Step
from consensus.testing.lifecycle.arguments import Arguments
from consensus.testing.lifecycle.callers import Caller
from consensus.testing.lifecycle.calls import attempt, prepare, target_of
from consensus.testing.lifecycle.records import Answer
from consensus.testing.lifecycle.registry import Choices, Work, operation
from consensus.testing.lifecycle.run import Run, Skip
from consensus.testing.lifecycle.search import SEEDS_PER_EXAMPLES, draw_step
from tests.lifecycle.rollouts.search import Rollouts
from tests.lifecycle.switches.search import Switches

# Times are in election timeouts, which are longer on a busy host.
COST_ELECTIONS = 0.06
"""The time for which each command sleeps: 15 ms on an idle host."""
TIMEOUT_ELECTIONS = 1.5
OVERLOAD = 4
"""The calls arrive at this multiple of the capacity."""

ELECTIONS = ("stop", "crash", "lose_power", "partition", "silence", "transfer_leadership")
VOTES = ("break_hosts", "crash_at_vote")
DEPLOYMENTS = ("roll", "interrupt", "upgrade", "deploy", "begin_switch", "check_and_begin")
SHARES = dict.fromkeys(ELECTIONS, 0.25) | dict.fromkeys((*VOTES, *DEPLOYMENTS), 0.6)
"""How often a burst precedes each operation."""
BURSTS_MAX = 2
"""In one history."""


def _command(choices: Choices) -> Arguments:
    call = choices.call("command")
    return {"machine": call["machine"], "method": call["method"]}


@operation(
    0,
    _command,
    member=Choices.member_or_leader,
    via=["replica", "replica", "coroutine", "sync_client", "sync_client", "http"],
)
def burst(
    run: Run,
    machine: str,
    method: str,
    member: int | str = 0,
    via: str = "replica",
    calls: int = 150,
) -> Work:
    """Call a command at a fixed rate, each time in a new thread, while all commands are slow."""
    if run.command_cost_s:  # an earlier burst has not ended
        raise Skip
    timeout_s = TIMEOUT_ELECTIONS * run.election_s
    target = target_of(run, machine, run.member(member), timeout_s=timeout_s)
    # Equal calls could explain each other's entries, so the arguments vary as far as possible.
    prepared = []
    for arguments in run.subjects[machine].examples[method].drawn():
        with contextlib.suppress(Skip):
            prepared.append(prepare(run, target, method, arguments, via))
    if not prepared:
        raise Skip
    cost_s = run.command_cost_s = COST_ELECTIONS * run.election_s
    records = run.records
    # The invariants wait until no member has a warning.
    run._cleanup.enter_context(mock.patch("consensus.node.overload.REPORTED_S", timeout_s))

    def call(caller: Caller, method: str, arguments: Arguments) -> Answer:
        try:
            return caller(method, arguments)
        except QueueFull:
            run.counts["outcome rejected in a burst"] += 1
            raise

    def work() -> None:
        threads, began_s = [], time.monotonic()
        try:
            for number, (caller, begin) in zip(range(calls), itertools.cycle(prepared)):
                time.sleep(max(0, began_s + number * cost_s / OVERLOAD - time.monotonic()))
                if run.records is not records or run.has_ended:  # the group has gone
                    break
                one_call = partial(attempt, run, partial(call, caller), begin())
                threads.append(run.begin("burst", one_call, ends=False))
            for thread in threads:
                thread.join()
        finally:
            run.command_cost_s = 0.0

    return work


class WithBursts(Lifecycle):
    """Adds bursts to the histories of a search, before the steps that ``SHARES`` lists."""

    _seed: int | None = None

    def explore(self, seed: int, steps: int) -> Result:
        self._seed = None if "burst" in self._without else seed
        try:
            return super().explore(seed, steps)
        finally:
            self._seed = None

    def _run(self, setup: Setup, steps: Iterable[Step], *arguments: Any) -> Result:
        if self._seed is not None:
            subjects = [self.subjects[name] for name in setup.machines or self.subjects]
            random = Random(f"{self._seed}/bursts")
            steps = with_bursts(steps, Choices(random, subjects, self._seed // SEEDS_PER_EXAMPLES))
        return super()._run(setup, steps, *arguments)


class SwitchesWithBursts(WithBursts, Switches):
    pass


class RolloutsWithBursts(WithBursts, Rollouts):
    pass


def with_bursts(steps: Iterable[Step], choices: Choices) -> Iterator[Step]:
    """Yield the steps and some bursts. No burst separates ``begin_calls`` from its fault."""
    calls: list[Step] = []
    count, has_broken_hosts = 0, False
    voting = [each for each in choices.subjects if "read_marks" in each.kinds]
    for step in steps:
        if step.operation == "begin_calls":
            calls.append(step)
            continue
        has_broken_hosts |= step.operation == "break_hosts"
        is_vote = step.operation in VOTES
        is_possible = count < BURSTS_MAX and (not is_vote or bool(voting and has_broken_hosts))
        if is_possible and choices.random.random() < SHARES.get(step.operation, 0):
            count += 1
            yield _draw_burst(step, choices._replace(subjects=voting) if is_vote else choices)
        yield from (*calls, step)
        calls.clear()
    yield from calls


def _draw_burst(before: Step, choices: Choices) -> Step:
    step = draw_step("burst", choices, 0)
    step.overlap_ms = choices.random.choice([150, 300, 450])
    if before.operation in DEPLOYMENTS:  # It must outlast restarts, and so its first member.
        step.arguments.update(via="sync_client", calls=500)
    return step
