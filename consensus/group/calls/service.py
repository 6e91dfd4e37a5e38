"""The records of calls as a service. ``GroupMachine`` consults them when it routes a batch."""

from __future__ import annotations

from consensus.group.calls.records import CallRecords
from consensus.group.service import Service
from consensus.group.snapshots import CALLS
from consensus.machines.router import Router


class CallService(Service):
    """Keeps the ``CallRecords`` in snapshots."""

    section = CALLS
    omits_empty_section = False
    state: CallRecords

    def __init__(self, router: Router) -> None:
        self._router = router
        self.state = self.new_state()

    def new_state(self) -> CallRecords:
        return CallRecords(self._router)
