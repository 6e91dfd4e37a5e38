"""Warns of timers and snapshots that a running member receives, but some program cannot use.

The compatibility check at startup cannot see timers that are set later, or a snapshot from another
member. To *resolve* a stored call is to match its command name and arguments with a program's
methods. A member halts if it has to apply a call that it cannot resolve.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Iterator
from typing import Final

import attrs

from consensus.deployment.passed_calls import PassedCalls
from consensus.errors import InvalidCommand
from consensus.machines.method_adapter import MethodAdapter
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import Call, decode_call
from consensus.services.checks.monitor import Monitor
from consensus.services.descriptions.findings import Change, Findings, or_drop
from consensus.services.descriptions.programs import Program, changed_classes, missing_part
from consensus.services.descriptions.severities import FindingKind
from consensus.services.service import AppliedState
from consensus.services.time.schedule import Schedule
from consensus.types import NodeId

PENDING_TIMERS: Final = "pending timers"
"""How findings refer to the timers when they say where a value is stored."""
END_THE_TIMER: Final = "Keep the command for one release, and let it call context.cancel"
INTERVAL_S: Final = 0.5
STEP_CALLS: Final = 50
PAUSE_S: Final = 0.01
"""The pause after every ``STEP_CALLS`` resolved calls, which limits the CPU use of a search."""

_PASSED_PER_CALL: Final = 20
"""How many calls ``PassedCalls`` can recognize in the time that it takes to resolve one."""
_REMEDY: Final = (
    "That program cannot run these timers. Before they are due, give all members one program "
    "that accepts both the old and the new calls"
)


def unresolved_call(
    adapter: MethodAdapter, call: Call, skipped: Collection[str], *, repeats: bool = False
) -> Change | None:
    """Return why a machine would halt at a logged call, or None if it would not.

    ``repeats`` says that the call belongs to a periodic timer, which needs a different remedy.
    """
    table = adapter.table
    try:
        table.resolve(call, "command")
    except InvalidCommand as error:
        if call.method in skipped or call.method in table.dropped or not call.checked:
            return None
        reason = str(error)
    else:
        return None
    machine, method = table.machine.__name__, table.get(call.method)
    if method is None or method.mark.kind != "command":
        rename = f'declare @command(renamed_from="{call.method}")'
        remedy = f"Keep it, {rename}, {or_drop(call.method)}"
        if repeats:  # a dropped command would leave its timer running
            remedy = f"{END_THE_TIMER}, or {rename}"
        return Change(f"{machine} has no command {call.method!r}", remedy)
    unknown = [name for name in call.arguments if name not in method.all_arguments]
    if unknown := [name for name in unknown if name not in method.dropped_arguments]:
        return Change(
            f"{machine}.{method.name} has no argument {unknown[0]!r}",
            f'Declare @command(renamed_arguments={{"{unknown[0]}": "new_name"}}), '
            f"{or_drop(f'{method.name}.{unknown[0]}')}",
        )
    return Change(
        reason,
        "Give a new argument a default, and make a changed annotation accept the old type too",
    )


class PendingCallWatch:
    """Resolves the calls of pending timers with the program of each member."""

    def __init__(
        self, router: Router, schedule: Schedule, machine: AppliedState, monitor: Monitor
    ) -> None:
        self._router = router
        self._schedule = schedule
        self._machine = machine
        self._monitor = monitor
        self._table = monitor.exchange.table

    async def run(self) -> None:
        """Keep the warnings up to date, until cancelled.

        A program sets only timers that it can run. So if all members have the same program, only
        timers from before this member's startup, or from a snapshot, need to be searched.
        """
        machine, problems = self._machine, self._monitor.reported
        restored_index, searched_index, others = machine.restored_index, -1, dict[str, Program]()
        warnings: dict[Change, str] = {}
        while True:
            own = self._table.own["program"]
            if machine.restored_index != restored_index:
                restored_index, searched_index = machine.restored_index, -1
                changes = changed_classes(self._router.restored_program, own)
                causes = {it: f"in a snapshot of another member, {it.text}" for _, it in changes}
                problems.warn("snapshot", causes)
            differing = {
                member: report["program"]
                for member, report in self._table.with_own_label().items()
                if not self._monitor.exchange.uniform and report["program"] != own
            }
            may_change = warnings or others or searched_index < self._monitor.replay.log_index
            if differing != others or (may_change and machine.applied_index != searched_index):
                searched_index, others = machine.applied_index, differing
                warnings = await self._search(others)
                problems.warn("pending calls", warnings)
            await asyncio.sleep(INTERVAL_S)

    async def _search(self, others: dict[NodeId, Program]) -> dict[Change, str]:
        findings, adapters = Findings(), self._router.with_methods
        pending = {name: [*each.pending.values()] for name, each in self._schedule.timers.items()}
        for name in filter(adapters.__contains__, pending):
            passed = PassedCalls(self._table.own["program"][name]["classes"])
            work = 0
            for timer in pending[name]:
                if work >= STEP_CALLS * _PASSED_PER_CALL:
                    work = 0
                    await asyncio.sleep(PAUSE_S)
                if timer.call in passed:
                    work += 1
                    continue
                work += _PASSED_PER_CALL
                changes = list(self._changes(adapters[name], name, timer.call, others))
                for change in changes:
                    findings.add(change, PENDING_TIMERS)
                if not changes:
                    passed.add(timer.call)
        return findings.causes(FindingKind.CHANGED_DATA)

    def _changes(
        self, adapter: MethodAdapter, name: str, text: str, others: dict[NodeId, Program]
    ) -> Iterator[Change]:
        """Yield why this member or the others cannot run the call of a timer.

        ``text`` is the serialized call, and ``name`` and ``adapter`` are those of its machine. The
        programs in ``others`` are checked only if this member can resolve the call.
        """
        call = decode_call(text.encode())
        if change := unresolved_call(adapter, call, self._router.skipped):
            yield change
        elif others:
            with contextlib.suppress(InvalidCommand):  # of a command that is skipped
                if call.tagged_text:
                    call.arguments = call.decode_values(adapter.table.codec)
            for member, program in others.items():
                if lack := self._lack(member, program, name, call):
                    yield Change(f"the program of member {member} {lack}", _REMEDY)

    def _lack(self, member: NodeId, program: Program, name: str, call: Call) -> str:
        """Return what a member's ``program`` lacks to run a call of the machine ``name``, or "".

        For example, a timer calls ``remind``, and that program has no such command. The result is
        "" if the member would ignore what is missing: its operator has told it to skip that
        command, or its program lists the command or argument in ``__dropped__``.
        """
        report = self._table.others.get(member)
        if name not in program or report is None:  # it may know the machine by another name
            return ""
        dropped = {*report.get("skipped", ()), *program[name].get("dropped", ())}
        if call.method in dropped:
            return ""
        kept = {k: v for k, v in call.arguments.items() if f"{call.method}.{k}" not in dropped}
        return missing_part(program, name, attrs.evolve(call, arguments=kept))
