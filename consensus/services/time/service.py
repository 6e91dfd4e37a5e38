"""The replicated time as a service. The ``Timekeeper`` is the service for the clock."""

from __future__ import annotations

from collections.abc import Callable

from consensus.machines.commands.unknown_calls import UnknownCall
from consensus.machines.router import Router
from consensus.machines.signatures.encoding import decode_call
from consensus.runtime.clock import UNSET_BEFORE_MS
from consensus.runtime.concurrency.supervisor import TaskSupervisor
from consensus.services.checks.monitor import Monitor
from consensus.services.service import AppliedState, Service
from consensus.services.time.comparison import TimerComparison
from consensus.services.time.schedule import TIME, Schedule
from consensus.statemachine import GroupTime
from consensus.types import Entry


class ScheduleService(Service):
    """Keeps the ``Schedule`` in snapshots, applies the calls of ``$time``, and compares timers."""

    section = commands = TIME
    state: Schedule

    def __init__(
        self,
        router: Router,
        time: GroupTime,
        monitor: Monitor,
        *,
        applied: Callable[[], AppliedState],
        tasks: TaskSupervisor,
    ) -> None:
        self._router = router
        self._monitor = monitor
        self._applied = applied
        self._tasks = tasks
        self.state = Schedule(router, time)

    def start(self) -> None:
        comparison = TimerComparison(self._monitor, self._router, self.state.take_frozen)
        self._tasks.run_once("compare timers", comparison.run)

    def new_state(self) -> Schedule:
        return Schedule(self._router, GroupTime())

    def replace_state(self, state: Schedule) -> None:
        self.state.replace(state)

    def apply(self, entry: Entry) -> int | None:
        """Apply a call of ``$time``. A ``run`` arrives here only if it has found no timer."""
        call = decode_call(entry.command)
        machine, result = self._applied(), None
        if call.method == "set_offset":
            self.state.set_offset(entry.clock_ms, **call.arguments)
        elif call.method == "resume":
            wall_ms = call.arguments.pop("wall_ms", 0)
            saved_index = call.arguments.pop("saved_index", entry.index)
            if call.arguments["group_id"] != self.state.time.group_id:
                earlier = (each.clock_ms for each in self.state.time.restores)
                if wall_ms <= max([UNSET_BEFORE_MS, *earlier]):  # the wall clocks are wrong
                    # After a correction of the date, the clock stays ahead of the hosts for good.
                    wall_ms = entry.clock_ms - max(0, -call.arguments["offset_ms"])
                machine.note_restore(entry.index, wall_ms, saved_index)
            self.state.resume(entry.clock_ms, **call.arguments)
            machine.postpone(entry.clock_ms - call.arguments["from_ms"])
        elif call.method in ("retry", "discard"):
            result = self.state.change_failed(call.method, **call.arguments)
        elif call.method != "run":
            raise UnknownCall(f"{TIME}.{call.method} needs a later release of Raftyard")
        machine.due_changed.set()
        return result

    def depends_on_clock(self) -> bool:
        return bool(self.state)
