"""The settings of one run, drawn from its seed by swarm testing.

Each class of faults is on or off for a whole run (Groce and others, "Swarm Testing", ISSTA 2012),
so that some runs have a single class and others have many.
"""

from __future__ import annotations

import random
from typing import Any, Final

import attrs

from chaos.sim.disk import CrashMode
from chaos.sim.eventloop import stream_of

SWARM, KILL_ALL = "swarm", "kill-all"
PROFILES: Final = (SWARM, KILL_ALL)
"""How options are drawn: anything, or runs in which all members lose power at once."""
KILL_ALL_EVERY: Final = 5
"""``profile_of`` selects ``KILL_ALL`` for one seed in so many."""
SYNCOBJ_SHARE: Final = 0.2
"""Share of the runs with the rules of ``consensus.syncobj``."""
BATCHES: Final = (1, 1, 1, 5, 20)
"""Commands in one call of a client."""


@attrs.frozen(slots=True, kw_only=True)
class Options:
    """Settings of one run; the defaults have no faults.

    Args:
        drift: greatest relative error of a member's clock rate.
        durable_machine: whether the state machine keeps its state on disk, as kvstore does.
        flush_every: commands between two flushes of a durable machine.
        delay_us, sync_us: least and greatest duration.
        loss, duplication: probabilities for each message.
        late_duplicates: whether some duplicates are several seconds late.
        reordering: whether messages on one link may overtake each other.
        proposal_delay_us: how long a leader may delay proposals to batch them.
        crash_all: probability that a crash affects all members at once.
        restart_s: mean time from a crash to the restart.
        crash_inside: probability that a crash comes in the middle of a member's work.
        *_every_s: mean time between two faults of a class; 0 for none.
        sector_bytes: size of an atomic disk write.
        waited_syncs: probability that a member waits for a fast sync instead of continuing.
        slow_sync_us: additional duration of a sync on a slow disk.
        large_commands: probability that a command has some kilobytes.
        reusable_ids, fixed_members, quorum_timeout_ticks: the rules of ``consensus.syncobj``.
        sends_state: whether members without a state receive a snapshot; otherwise they receive
            the log.
        switch_restarts: probability that a member starts as during a switch, and elects early.
    """

    nodes: int = 3
    tick_us: int = 50_000
    election_timeout_ticks: int = 10
    heartbeat_ticks: int = 1
    drift: float = 0.0
    durable_machine: bool = True
    flush_every: int = 10
    snapshot_entries: int = 200
    delay_us: tuple[int, int] = (100, 2_000)
    loss: float = 0.0
    duplication: float = 0.0
    late_duplicates: bool = False
    reordering: bool = False
    early_elections: bool = False
    proposal_delay_us: int = 4_000
    crash_every_s: float = 0.0
    crash_modes: tuple[CrashMode, ...] = (CrashMode.LOSE_ALL,)
    crash_all: float = 0.0
    restart_s: float = 1.0
    crash_inside: float = 0.0
    pause_every_s: float = 0.0
    cut_every_s: float = 0.0
    one_way_cuts: bool = False
    stall_every_s: float = 0.0
    sector_bytes: int = 512
    sync_us: tuple[int, int] = (50, 200)
    waited_syncs: float = 0.0
    slow_disk_every_s: float = 0.0
    slow_sync_us: int = 300_000
    sync_failure_every_s: float = 0.0
    disk_full_every_s: float = 0.0
    bit_flip_every_s: float = 0.0
    clock_jump_every_s: float = 0.0
    transfer_every_s: float = 0.0
    membership_every_s: float = 0.0
    calls_per_s: float = 20.0
    reads_per_s: float = 5.0
    large_commands: float = 0.0
    inflight_bytes_max: int = 16_000
    uncommitted_bytes_max: int = 64_000
    audit_disks: bool = True
    log_bytes_max: int = 0
    reusable_ids: bool = False
    fixed_members: bool = False
    quorum_timeout_ticks: int = 0
    data_loss_every_s: float = 0.0
    sends_state: bool = False
    rebuild_every_s: float = 0.0
    switch_restarts: float = 0.0

    @classmethod
    def draw(cls, prng: random.Random) -> Options:
        def sometimes(chance: float, low: float, high: float) -> float:
            value = prng.uniform(low, high)
            return value if prng.random() < chance else 0.0

        tick_us, timeout_ticks = prng.choice(((20_000, 10), (50_000, 10), (100_000, 5)))
        # The network must be faster than the election timeout, or no leader stays elected.
        flips = sometimes(0.3, 2, 10)
        changes = sometimes(0.4, 0.5, 5)
        slowest = prng.choice((1_000, timeout_ticks * tick_us // 40, timeout_ticks * tick_us // 8))
        options = cls(
            nodes=prng.choice((1, 3, 3, 3, 3, 3, 3, 5)),
            tick_us=tick_us,
            election_timeout_ticks=timeout_ticks,
            heartbeat_ticks=prng.choice((1, 2, 3, 4)) if timeout_ticks > 5 else 1,
            drift=sometimes(0.3, 0.01, 0.2),
            durable_machine=prng.random() < 0.5,
            flush_every=prng.choice((1, 10, 200)),
            snapshot_entries=prng.choice((20, 200, 1_000, 100_000)),
            delay_us=(100, slowest),
            loss=sometimes(0.4, 0.0, 0.3),
            duplication=sometimes(0.4, 0.0, 0.2),
            late_duplicates=prng.random() < 0.5,
            reordering=prng.random() < 0.6,
            early_elections=prng.random() < 0.6,
            crash_every_s=sometimes(0.7, 0.5, 8),
            crash_modes=tuple(mode for mode in CrashMode if prng.random() < 0.6)
            or (CrashMode.LOSE_ALL,),
            crash_all=sometimes(0.4, 0.0, 0.3),
            crash_inside=sometimes(0.7, 0.3, 1.0),
            pause_every_s=sometimes(0.3, 1, 8),
            cut_every_s=sometimes(0.6, 1, 8),
            one_way_cuts=prng.random() < 0.4,
            stall_every_s=sometimes(0.3, 1, 6),
            sector_bytes=prng.choice((64, 64, 512, 4096)),
            sync_us=(50, prng.choice((200, 5_000, 20_000))),
            slow_disk_every_s=sometimes(0.3, 2, 8),
            slow_sync_us=prng.choice((300_000, 2_000_000)),
            sync_failure_every_s=sometimes(0.25, 2, 10),
            disk_full_every_s=sometimes(0.2, 3, 10),
            bit_flip_every_s=flips,
            clock_jump_every_s=sometimes(0.3, 0.5, 5),
            transfer_every_s=sometimes(0.3, 2, 8),
            # A member under repair in a shrinking group could leave no majority.
            membership_every_s=0.0 if flips else changes,
            calls_per_s=prng.choice((5.0, 20.0, 20.0)),
            reads_per_s=prng.choice((2.0, 5.0, 10.0)),
            large_commands=sometimes(0.3, 0.0, 0.02),
            audit_disks=prng.random() < 0.4,
            proposal_delay_us=prng.choice((0, 4_000, 20_000)),
            waited_syncs=prng.choice((0.0, 0.0, 0.5, 1.0)),
            log_bytes_max=prng.choice((0, 0, 6_000)),
        )
        if prng.random() < SYNCOBJ_SHARE:
            return options._with_syncobj_rules(prng)
        if prng.random() < 0.3:
            return options
        # Unchecked changes of members, or damage, could remove the last member with a state.
        rebuilds = 0.0 if flips or changes else sometimes(0.8, 0.5, 4)
        return attrs.evolve(
            options,
            sends_state=True,
            rebuild_every_s=rebuilds,
            switch_restarts=sometimes(0.5, 0.3, 1),
        )

    def _with_syncobj_rules(self, prng: random.Random) -> Options:
        """Let removed members return, or members of a fixed group return without their data."""
        options = attrs.evolve(
            self,
            reusable_ids=True,
            quorum_timeout_ticks=prng.choice((0, 4 * self.election_timeout_ticks)),
            bit_flip_every_s=0.0,
        )
        if self.membership_every_s:
            return options
        # As with TCP, no message of a process arrives after those of the next one.
        return attrs.evolve(
            options,
            fixed_members=True,
            data_loss_every_s=2.0,
            late_duplicates=False,
            stall_every_s=0.0,
        )

    @classmethod
    def draw_kill_all(cls, prng: random.Random) -> Options:
        """Draw a run in which all members lose power at once, repeatedly and under load."""
        return cls(
            tick_us=20_000,
            durable_machine=prng.random() < 0.5,
            flush_every=prng.choice((1, 10, 200)),
            snapshot_entries=prng.choice((20, 200, 1_000)),
            reordering=prng.random() < 0.5,
            crash_every_s=1.5,
            crash_modes=(*[CrashMode.KEEP_PREFIX] * 2, CrashMode.LOSE_ALL, CrashMode.KEEP_SOME),
            crash_all=1.0,
            restart_s=0.2,
            crash_inside=0.7,
            sector_bytes=64,
            sync_us=(50, prng.choice((200, 5_000))),
            large_commands=prng.choice((0.0, 0.02)),
        )

    @property
    def election_timeout_us(self) -> int:
        """The least time after which a follower campaigns."""
        return self.election_timeout_ticks * self.tick_us

    def differences(self) -> dict[str, Any]:
        """Return the options that differ from the defaults, for reports."""
        defaults = Options()
        found = {}
        for name in attrs.fields_dict(Options):
            value = getattr(self, name)
            if value != getattr(defaults, name):
                if name == "crash_modes":
                    value = [mode.value for mode in value]
                found[name] = round(value, 4) if isinstance(value, float) else value
        return found


def profile_of(seed: int) -> str:
    """Return the profile of a seed in a search that mixes both."""
    return KILL_ALL if seed % KILL_ALL_EVERY == KILL_ALL_EVERY - 1 else SWARM


def options_of(seed: int, profile: str) -> Options:
    draw = Options.draw_kill_all if profile == KILL_ALL else Options.draw
    return draw(stream_of(seed, "options"))
