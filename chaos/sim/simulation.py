"""One run of a simulated cluster, determined by a seed.

A run has three phases. First faults, client calls and administration happen at random moments, and
all safety properties must hold. Then every fault is healed, and the cluster must commit something
new within a bound. At last the clients stop, and all members must reach the same state.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from chaos.sim import audit
from chaos.sim.admin import Admin
from chaos.sim.clients import Clients
from chaos.sim.cluster import SimulatedCluster
from chaos.sim.eventloop import SECOND_US
from chaos.sim.faults import Faults
from chaos.sim.invariants import COMMIT_WITHIN, Violation, require
from chaos.sim.options import Options

SECONDS: Final = 30.0
FAULTY_SHARE: Final = 0.67
HEALED_SHARE: Final = 0.23
"""Shares of the first two phases in the virtual time of a run."""
SETTLED_WITHIN: Final = 6
"""Election timeouts allowed for the last phase: a lost forwarded proposal times out after four."""
CHECK_EVERY_US: Final = SECOND_US // 2
LOG_CHECK_EVERY: Final = 6
"""Logs are compared at one in so many periodic checks."""
LOG_CHECK_ENTRIES: Final = 60
"""Entries at the end of each log that periodic checks compare. The final check compares all."""


class Simulation(SimulatedCluster):
    """A simulated cluster with faults, clients and an administrator."""

    def __init__(
        self, seed: int, options: Options | None = None, log: Callable[[str], None] | None = None
    ) -> None:
        super().__init__(seed, options, log)
        self.faults = Faults(self)
        self.clients = Clients(self)
        self.admin = Admin(self)
        self._checks = 0

    @property
    def acknowledged(self) -> int:
        return self.invariants.acknowledged

    def run(self, seconds: float = SECONDS, faulty_s: float | None = None) -> None:
        """Run all phases in ``seconds`` of virtual time; ``faulty_s`` can shorten the first one.

        Raises:
            Violation: an invariant does not hold. Any other exception is a defect, too.
        """
        length = int(seconds * SECOND_US)
        faulty, healed = int(length * FAULTY_SHARE), int(length * HEALED_SHARE)
        self.schedule_actors()
        self.call_at(CHECK_EVERY_US, self._check_periodically)
        self.advance(faulty if faulty_s is None else int(faulty_s * SECOND_US))
        self.heal()
        self._advance_phase(healed, COMMIT_WITHIN + 1, self._has_recovered)
        self.clients.stop()
        self._advance_phase(length - faulty - healed, SETTLED_WITHIN, self._has_settled)
        self._check_end()

    def _advance_phase(self, duration_us: int, timeouts: int, is_done: Callable[[], bool]) -> None:
        """Run a phase; a short one continues until it is done, up to so many election timeouts."""
        deadline = self.now + timeouts * self.options.election_timeout_us
        self.advance(duration_us)
        while self.now < deadline and not is_done():
            self.advance(self.options.tick_us)

    def _has_recovered(self) -> bool:
        members = [self.members[name] for name in self.invariants.configuration[1].members]
        repaired = not any(member.damaged or member.repairing for member in members)
        return self.liveness.has_committed and repaired

    def _has_settled(self) -> bool:
        return not any(
            member.pending or member.core.writes or member.core.wants_state
            for member in self.running_members
        ) and all(
            self.members[name].host.applied.index == len(self.invariants.applied)
            for name in self.invariants.configuration[1].members
        )

    def schedule_actors(self) -> None:
        for actor in (self.faults, self.clients, self.admin):
            actor.schedule()

    def heal(self) -> None:
        self.note("heal")
        self.liveness.healed(len(self.invariants.applied))
        self.faults.stop()
        self.admin.stop()
        self.network.heal()
        for member in list(self.members.values()):
            member.heal()
        self.admin.replace_damaged()

    def _check_periodically(self, _: None) -> None:
        self._checks += 1
        self.trace.settle()
        self.admin.retire_removed()
        if self._checks % LOG_CHECK_EVERY == 0:
            self._check_logs(LOG_CHECK_ENTRIES)
        self.call_at(self.now + CHECK_EVERY_US, self._check_periodically)

    def _check_logs(self, tail: int | None) -> None:
        logs = [(member.name, member.core.log) for member in self.running_members]
        audit.check_log_matching(logs, tail)

    def _check_end(self) -> None:
        self.liveness.check(self.options.election_timeout_us)
        _, configuration = self.invariants.configuration
        expected = [command for _, command in self.invariants.applied]
        for name in configuration.members:
            member = self.members[name]
            require(not member.damaged, f"liveness: {name} is damaged and was not replaced")
            require(not member.core.wants_state, f"liveness: {name} still waits for a state")
            applied = member.host.applied.index
            require(
                applied == len(expected),
                f"liveness: {name} has applied {applied} of {len(expected)} commands at the end",
            )
            require(member.host.commands == expected, f"{name} does not hold what was committed")
        for member in self.running_members:
            # A member that was removed while it was cut off cannot learn the outcomes.
            if member.pending and member.name in configuration.members:
                raise Violation(f"{member.name} gave no outcome to {len(member.pending)} proposals")
        self._check_logs(None)
        if self.options.audit_disks:
            for member in self.running_members:
                audit.check_disk(member.name, member.core, member.log_files)
