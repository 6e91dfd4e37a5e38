"""Random faults of members, links and disks."""

from __future__ import annotations

from typing import Final

from chaos.sim.cluster import Actor, SimulatedCluster
from chaos.sim.disk import CrashMode
from chaos.sim.member import SimulatedMember
from chaos.sim.network import Link
from consensus.engines.joining import LogState

CLOCK_JUMP_MS_MAX: Final = 60_000
OPERATIONS_MAX: Final = 25
"""A crash in the middle of a member's work comes at one of so many next operations."""


class Faults(Actor):
    """Injects faults of each class at random moments."""

    name = "faults"

    def __init__(self, cluster: SimulatedCluster) -> None:
        super().__init__(cluster, cluster.fault_prng)
        self._flipped: SimulatedMember | None = None

    def schedule(self) -> None:
        options = self._cluster.options
        self._repeat(options.crash_every_s, self._crash)
        self._repeat(options.pause_every_s, self._pause)
        self._repeat(options.cut_every_s, self._cut)
        self._repeat(options.stall_every_s, self._stall)
        self._repeat(options.slow_disk_every_s, self._slow_disk)
        self._repeat(options.sync_failure_every_s, self._sync_failure)
        self._repeat(options.disk_full_every_s, self._disk_full)
        self._repeat(options.clock_jump_every_s, self._clock_jump)
        self._repeat(options.bit_flip_every_s, self._bit_flip)
        self._repeat(options.data_loss_every_s, self._data_loss)

    def _until(self, mean_s: float) -> int:
        return self._cluster.now + self._cluster.draw_delay(mean_s)

    def _any_member(self) -> SimulatedMember:
        """Draw a member; the leader more often than the others, as its faults have most effect."""
        if self.prng.random() < 0.3:
            leader = self._cluster.leader()
            if leader is not None:
                return leader
        return self.prng.choice(self._cluster.active_members)

    def _crash(self) -> None:
        cluster = self._cluster
        options = cluster.options
        everyone = self.prng.random() < options.crash_all
        inside = self.prng.random() < options.crash_inside
        mode = cluster.draw_crash_mode()
        members = cluster.active_members if everyone else [self._any_member()]
        if everyone and all(member.driver is not None for member in members):
            cluster.count("crash of all")
        for member in members:
            if member.driver is None:
                continue
            if inside and self.prng.random() < 0.5:
                member.crash_at_sync = True
            elif inside:
                member.operations_until_crash = self.prng.randrange(1, OPERATIONS_MAX)
            else:
                member.crash(mode)
                member.restart_later()

    def _pause(self) -> None:
        member = self._any_member()
        member.paused_until = self._until(1.5)
        self._cluster.note("pause", member.name, member.paused_until)
        self._cluster.count("pauses")

    def _slow_disk(self) -> None:
        member = self._any_member()
        member.slow_until = self._until(1.0)
        self._cluster.note("slow disk", member.name, member.slow_until)

    def _sync_failure(self) -> None:
        member = self._any_member()
        member.disk.fail_next_sync = True
        self._cluster.note("sync fails", member.name)

    def _disk_full(self) -> None:
        member = self._any_member()
        member.disk.full = True
        self._cluster.note("disk full", member.name)

        def free(_: None) -> None:
            member.disk.full = False

        self._cluster.call_at(self._until(2.0), free)

    def _clock_jump(self) -> None:
        """Change a member's wall clock, which only the log's clock may depend on."""
        member = self._any_member()
        member.clock_offset_ms = self.prng.randrange(-CLOCK_JUMP_MS_MAX, CLOCK_JUMP_MS_MAX)
        self._cluster.note("clock", member.name, member.clock_offset_ms)
        self._cluster.count("clock jumps")

    def _bit_flip(self) -> None:
        """Damage the disk of a member, in one run always the same, if there are three voters."""
        if len(self._cluster.invariants.configuration[1].voters) < 3:
            return
        if self._flipped is None:
            self._flipped = self._any_member()
        member = self._flipped
        if member.damaged:
            return  # it waits to be replaced
        down = member.driver is None
        if not down:
            member.crash(CrashMode.LOSE_ALL)
        flipped = member.disk.flip_bits(self.prng)
        member.bits_flipped = member.bits_flipped or flipped
        self._cluster.note("bit flip", member.name, flipped)
        if not down:
            member.restart_later()

    def _data_loss(self) -> None:
        """Stop a member. If all others can tell it about their logs, it returns without data."""
        cluster, member = self._cluster, self._any_member()
        others = [each for each in cluster.active_members if each is not member]
        if not member.available or not others:
            return
        member.crash(CrashMode.LOSE_ALL)

        def restart(incarnation: int) -> None:
            answer = all(each.available and not each.guard.joining for each in others)
            if answer and member.incarnation == incarnation:
                cluster.note("data loss", member.name)
                cluster.count("returns without data")
                member.lose_data([_log_state(each) for each in others])
                for each in others:
                    each.core.reset_progress(member.name)
            member.start()

        cluster.call_at(
            cluster.now + cluster.options.election_timeout_us, restart, member.incarnation
        )

    def _cut(self) -> None:
        cluster = self._cluster
        links = self._links_to_cut()
        if not links:
            return
        cluster.note("cut", *(f"{one}->{other}" for one, other in links))
        cluster.network.cut(links)

        def restore(_: None) -> None:
            if self.active:
                cluster.note("restore", *(f"{one}->{other}" for one, other in links))
                cluster.network.restore(links)

        cluster.call_at(self._until(2.0), restore)

    def _links_to_cut(self) -> list[Link]:
        """Draw a partition: halves, an isolated member, a pair, or overlapping majorities."""
        prng = self.prng
        names = [member.name for member in self._cluster.active_members]
        if len(names) < 2:
            return []
        shape = prng.choice(("halves", "halves", "one", "pair", "ring"))
        self._cluster.count(f"cut {shape}")
        if shape == "halves":
            side = {name for name in names if prng.random() < 0.5}
            pairs = [(a, b) for a in names if a in side for b in names if b not in side]
        elif shape == "one":
            isolated = self._any_member().name
            pairs = [(isolated, name) for name in names if name != isolated]
        elif shape == "pair":
            # Both still reach all others: a partial partition, which livelocks naive elections.
            one, other = prng.sample(names, 2)
            pairs = [(one, other)]
        else:
            # Each member reaches its neighbours in a ring only; with three members all do.
            ring = prng.sample(names, len(names))
            last = len(ring) - 1
            pairs = [
                (ring[i], ring[j])
                for i in range(len(ring))
                for j in range(i + 2, len(ring))
                if (i, j) != (0, last)
            ]
        return self._directions(pairs)

    def _directions(self, pairs: list[Link]) -> list[Link]:
        links = []
        for one, other in pairs:
            there = back = True
            if self._cluster.options.one_way_cuts:
                there, back = self.prng.choice(((True, False), (False, True), (True, True)))
                if there != back:
                    self._cluster.count("cut one-way")
            links.extend([(one, other)] * there + [(other, one)] * back)
        return links

    def _stall(self) -> None:
        """Delay all messages on one link, or all links of a member, and deliver them at once."""
        cluster = self._cluster
        names = [member.name for member in cluster.active_members]
        if len(names) < 2:
            return
        until = self._until(1.0)
        one, other = self.prng.sample(names, 2)
        if self.prng.random() < 0.5:
            links = [(one, other)]
        else:
            links = [(one, name) for name in names if name != one]
            links += [(name, one) for name in names if name != one]
        cluster.note("stall", *(f"{a}->{b}" for a, b in links))
        if self.prng.random() < 0.3:
            for link in links:  # connections also end while the leader lives
                cluster.network.close(link)
        cluster.network.stall(links, until)


def _log_state(member: SimulatedMember) -> LogState:
    core = member.core
    end = (core.log.last_term, core.log.last_index)
    return LogState(core.term, end, joining=False, lists_asker=True, knew_other_data=True)
