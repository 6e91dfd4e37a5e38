"""The records of calls as a service. ``GroupMachine`` consults them when it routes a batch."""

from __future__ import annotations

from consensus.machines.router import Router
from consensus.services.deduplication.records import CallRecords
from consensus.services.service import Service
from consensus.services.snapshots import CALLS
from consensus.statemachine import GroupTime


class CallService(Service):
    """Keeps the ``CallRecords`` in snapshots."""

    section = CALLS
    omits_empty_section = False
    state: CallRecords

    def __init__(self, router: Router, time: GroupTime) -> None:
        self._router = router
        self._time = time
        self.replace_state(self.new_state())

    def new_state(self) -> CallRecords:
        return CallRecords(self._router)

    def replace_state(self, state: CallRecords) -> None:
        """Set the time here, because the compatibility check also creates records."""
        self.state, state.time = state, self._time
