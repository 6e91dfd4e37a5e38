"""The replicated time as a service. The ``Timekeeper`` is the service for the clock."""

from __future__ import annotations

from typing import TYPE_CHECKING

from consensus.group.service import Service
from consensus.group.time.comparison import TimerComparison
from consensus.group.time.schedule import TIME, Schedule
from consensus.machines.calls import decode_call
from consensus.machines.unknown_calls import UnknownCall
from consensus.statemachine import GroupTime
from consensus.types import Entry

if TYPE_CHECKING:
    from consensus.group.member import GroupMember


class ScheduleService(Service):
    """Keeps the ``Schedule`` in snapshots, applies the calls of ``$time``, and compares timers."""

    section = commands = TIME
    state: Schedule

    def __init__(self, group: GroupMember) -> None:
        self._group = group
        self.state = Schedule(group.router, group.time)

    def start(self) -> None:
        comparison = TimerComparison(self._group.monitor, self.state.take_frozen)
        self._group.tasks.run_once("compare timers", comparison.run)

    def new_state(self) -> Schedule:
        return Schedule(self._group.router, GroupTime())

    def replace_state(self, state: Schedule) -> None:
        self.state.replace(state)

    def apply(self, entry: Entry) -> None:
        """Apply a call of ``$time``. A ``run`` arrives here only if it has found no timer."""
        call, machine = decode_call(entry.command), self._group.machine
        if call.method == "set_offset":
            self.state.set_offset(entry.clock_ms, **call.arguments)
        elif call.method == "resume":
            self.state.resume(entry.clock_ms, **call.arguments)
            machine.postpone(entry.clock_ms - call.arguments["from_ms"])
        elif call.method != "run":
            raise UnknownCall(f"{TIME}.{call.method} needs a later release of Raftyard")
        machine.due_changed.set()

    def depends_on_clock(self) -> bool:
        return bool(self.state)
