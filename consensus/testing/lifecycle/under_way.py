"""Calls that are under way when the next step, a fault, takes effect.

By chance a fault rarely comes between the commit of a command and its answer, however busy the
callers are. So the member of the calls can also be kept from hearing the others: the group then
applies the commands, and their callers still wait when the fault comes.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from consensus.testing.lifecycle.arguments import Arguments
from consensus.testing.lifecycle.calls import attempt, prepare, target_of, with_results
from consensus.testing.lifecycle.registry import Choices, operation
from consensus.testing.lifecycle.run import MemberState, Run, Skip

TIMEOUT_ELECTIONS: Final = 8
"""The timeout of the calls, in election timeouts. They must have time to be repeated."""
WAIT_ELECTIONS: Final = 0.4
"""The longest wait for the commands. The member must not miss its leader before the fault."""
POLL_S: Final = 0.002


@operation(
    6,
    partial(Choices.call_with_results, kind="command"),
    member=Choices.member_or_leader,
    query=range(4),
    withhold=[False, True, True],
    lead_ms=[0, 1, 2, 4],
)
def begin_calls(
    run: Run,
    machine: str,
    method: str,
    arguments: Arguments,
    member: int | str = 0,
    query: int = 0,
    withhold: bool = False,
    lead_ms: int = 0,
    reuse: dict[str, int] | None = None,
) -> None:
    """Call a command and a query on a member, and let the next step begin before they end.

    A further caller sends the command to another member, and then the query to the first member.

    Args:
        query: its place among the queries of the machine.
        withhold: hold back all data to the member until the next step has taken effect.
        lead_ms: the time between the calls and the next step.
    """
    chosen = run.member(member)
    other = run.member(list(run.members).index(chosen.name) + 1)
    arguments = with_results(run, machine, method, arguments, reuse)
    own_commands = [
        *_prepared(run, chosen, machine, method, arguments, "replica"),
        *_prepared(run, chosen, machine, method, arguments, "sync_client"),
    ]
    if not own_commands:
        raise Skip
    other_commands = _prepared(run, other, machine, method, arguments, "replica")
    queries = []
    if names := run.subjects[machine].methods("query"):
        name = names[query % len(names)]
        example = run.subjects[machine].examples[name].drawn()[0]
        queries = _prepared(run, chosen, machine, name, example, "replica")
    has_written = threading.Event()

    def write_and_read() -> None:
        for call in other_commands:
            call()
        has_written.set()
        for call in queries:
            call()

    applied_index = run.records.last_index + len(own_commands) + len(other_commands)
    if withhold:
        run.withhold(chosen.name)
    for call in queries:
        run.begin("begin_calls", call)
        time.sleep(POLL_S if withhold else 0)  # so that the leader answers it before the commands
    for call in (*own_commands, write_and_read):
        run.begin("begin_calls", call)
    ends_s = time.monotonic() + WAIT_ELECTIONS * run.election_s
    while withhold and chosen.name in run.majority() and time.monotonic() < ends_s:
        time.sleep(POLL_S)
        if has_written.is_set() and run.records.last_index >= applied_index:
            break
    time.sleep(lead_ms / 1000)


def _prepared(
    run: Run, member: MemberState, machine: str, method: str, arguments: Arguments, via: str
) -> list[Callable[[], object]]:
    """Return a function that makes and records a call, if that call is possible."""
    target = target_of(run, machine, member, timeout_s=TIMEOUT_ELECTIONS * run.election_s)
    with contextlib.suppress(Skip):
        caller, begin = prepare(run, target, method, arguments, via)
        return [lambda: attempt(run, caller, begin())]
    return []
