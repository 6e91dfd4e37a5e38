"""The members of one simulated cluster, and what acts on them at random moments."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import ClassVar

from chaos.sim.environment import Environment
from chaos.sim.eventloop import SECOND_US
from chaos.sim.member import SimulatedMember
from chaos.sim.options import Options
from consensus.raft.configuration import Configuration
from consensus.types import NodeId


class SimulatedCluster(Environment):
    """A cluster whose members are all started. See ``Environment`` for the arguments."""

    def __init__(
        self, seed: int, options: Options | None = None, log: Callable[[str], None] | None = None
    ) -> None:
        super().__init__(seed, options, log)
        self.members: dict[NodeId, SimulatedMember] = {}
        first = Configuration.of(f"n{number}" for number in range(1, self.options.nodes + 1))
        for _ in first.voters:
            self.new_member(first)

    @property
    def active_members(self) -> list[SimulatedMember]:
        """All members that are not retired, running or not."""
        return [member for member in self.members.values() if not member.retired]

    @property
    def running_members(self) -> list[SimulatedMember]:
        return [member for member in self.members.values() if member.driver is not None]

    def new_member(self, bootstrap: Configuration) -> SimulatedMember:
        """Create a member with an empty disk, and start it."""
        number = len(self.members) + 1
        name = f"n{number}"
        member = SimulatedMember(self, self.members, name, number, bootstrap)
        self.members[name] = self.network.endpoints[name] = member
        member.start()
        return member

    def retire(self, member: SimulatedMember) -> None:
        """End the process of a removed member for good."""
        if member.driver is not None:
            member.crash(self.draw_crash_mode())
        member.retired = True

    def leader(self) -> SimulatedMember | None:
        """Return the running leader of the highest term, if there is one."""
        leaders = [member for member in self.running_members if member.core.is_leader]
        return max(leaders, key=lambda member: member.core.term, default=None)

    def run_action(self, actor: Actor, action: Callable[[], None]) -> None:
        """Run an actor's action. Subclasses record it."""
        action()

    def draw_interval(self, actor: Actor, mean_s: float) -> int:
        """Draw the time to an actor's next action, in microseconds."""
        return 1 + int(actor.prng.expovariate(1 / mean_s) * SECOND_US)


class Actor:
    """Runs actions on a cluster at random moments: faults, client calls, or administration."""

    name: ClassVar[str]

    def __init__(self, cluster: SimulatedCluster, prng: random.Random) -> None:
        self.prng = prng
        self.active = True
        self._cluster = cluster

    def schedule(self) -> None:
        """Schedule the first action of each kind, as the options say."""
        raise NotImplementedError

    def stop(self) -> None:
        self.active = False

    def _repeat(self, mean_s: float, action: Callable[[], None], *, at_once: bool = False) -> None:
        """Run ``action`` repeatedly, ``mean_s`` seconds apart on average; never if that is 0."""
        if not mean_s:
            return
        cluster = self._cluster

        def run(_: None) -> None:
            if self.active:
                cluster.run_action(self, action)
                cluster.call_at(cluster.now + cluster.draw_interval(self, mean_s), run)

        delay = 0 if at_once else cluster.draw_interval(self, mean_s)
        cluster.call_at(cluster.now + delay, run)
