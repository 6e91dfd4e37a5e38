"""Simulated clients: they propose and read at random members, leading or not."""

from __future__ import annotations

from typing import Final

from chaos.sim.cluster import Actor, SimulatedCluster
from chaos.sim.member import SimulatedMember
from chaos.sim.options import BATCHES

LARGE_BYTES_MAX: Final = 4_000


class Clients(Actor):
    """The load of one run."""

    name = "clients"

    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster, cluster.stream("clients"))
        self.commands = 0

    def schedule(self) -> None:
        options = self._cluster.options
        self._repeat(1 / options.calls_per_s, self._propose, at_once=True)
        self._repeat(1 / options.reads_per_s, self._read, at_once=True)

    def _available_member(self) -> SimulatedMember | None:
        member = self.prng.choice(self._cluster.active_members)
        return member if member.available else None

    def _propose(self) -> None:
        member = self._available_member()
        if member is None:
            return
        commands = []
        for _ in range(self.prng.choice(BATCHES)):
            command = self._next_command()
            if self.prng.random() < self._cluster.options.large_commands:
                command = command.ljust(self.prng.randrange(LARGE_BYTES_MAX), b".")
            commands.append(command)
        member.propose(commands)

    def _read(self) -> None:
        member = self._available_member()
        if member is not None:
            member.read()

    def propose_everywhere(self) -> None:
        for member in self._cluster.active_members:
            if member.available:
                member.propose([self._next_command()])

    def _next_command(self) -> bytes:
        self.commands += 1
        return b"c%d" % self.commands
