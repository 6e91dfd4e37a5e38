"""Packages: named sets of faults, from which a seed draws plans.

``chaos run --faults kill,partition+pause`` and the matrix name packages. A package has variants;
each drawn fault uses one of them, with a random target and random option values. Packages that are
combined in one cell alternate. In the packages ``storm`` and ``churn`` several faults overlap, of a
few types at a time (Groce and others, "Swarm Testing", ISSTA 2012).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Final

import attrs

from chaos.cluster.targets.base import Feature
from chaos.nemesis.faults import FAULT_TYPES, Value
from chaos.nemesis.plan import Plan, PlannedFault, fault_of
from consensus.engine import Fault

FIRST_FAULT_S: Final = 1.0
"""When the first fault starts."""

DURATION_S: Final = (1.5, 2.5)
"""Minimum and maximum duration of a fault."""

PAUSE_S: Final = (1.0, 2.0)
"""Minimum and maximum time between two faults."""

STORM_KINDS: Final = (2, 4)
STORM_S: Final = (3.0, 5.0)
STORM_FAULTS: Final = (3, 6)


@attrs.frozen(slots=True)
class Variant:
    """A fault type with possible targets and option values; the first target is for a package's
    first fault."""

    kind: str
    targets: tuple[str, ...] = ("leader", "follower")
    values: Mapping[str, tuple[Value, ...]] = attrs.field(factory=dict)
    duration_s: tuple[float, float] = DURATION_S

    @property
    def wants(self) -> frozenset[Feature]:
        always = {name: values[0] for name, values in self.values.items() if name != "mode"}
        return FAULT_TYPES[self.kind].wants_for(always)

    def draw(
        self,
        at_s: float,
        rng: Random,
        lacking: frozenset[Feature],
        *,
        first: bool,
        when_serving: bool,
    ) -> PlannedFault:
        """Draw a fault that uses no ``lacking`` feature."""
        target = self.targets[0] if first else rng.choice(self.targets)
        table: dict[str, Any] = {
            "kind": self.kind,
            "at": round(at_s, 3),
            "for": round(rng.uniform(*self.duration_s), 3),
            "target": target,
            "when": "serving" if when_serving else "",
        }
        for name, values in self.values.items():
            only_close = name == "mode" and Feature.TOXID in lacking
            table[name] = rng.choice(("close",) if only_close else values)
        return fault_of(table)


@attrs.frozen(slots=True)
class Package:
    """A named set of faults.

    Args:
        overlap: whether several faults, of a few types, are active at the same time.
        essential: number of first variants from which the first of overlapping faults is drawn; the
            package is unavailable without their features.
    """

    name: str
    text: str
    variants: tuple[Variant, ...]
    overlap: bool = False
    essential: int = 0

    @property
    def must_survive(self) -> Fault:
        """Faults that an engine must survive to lose nothing."""
        faults = Fault.NONE
        for variant in self.variants:
            for target in variant.targets:
                faults |= FAULT_TYPES[variant.kind].must_survive_on(target)
        return faults

    @property
    def wants(self) -> frozenset[Feature]:
        return frozenset[Feature]().union(*(one.wants for one in self.variants))


def _package(name: str, text: str, *variants: Variant) -> Package:
    return Package(name, text, variants)


def _partition(name: str, text: str, shape: str, *targets: str, **values: Any) -> Package:
    return _package(name, text, Variant("net.partition", targets, {"shape": (shape,), **values}))


_POINTS: Final = (
    *("wal.before_write", "wal.before_sync", "wal.after_sync"),
    *("send.before", "send.after", "apply.before", "apply.after"),
)
"""Failpoints that every machine on the native engine reaches often."""

_ONE: Final = ("leader", "follower")
_ALL: Final = ("all",)
_FOLLOWER: Final = ("follower",)
_MOST: Final = ("majority", "all")
_LEADER_OR_ALL: Final = ("leader", "all")
_ONE_WAY: Final = ("in", "out")
_LOG_OR_DATABASE: Final = ("log", "database")

_STORM: Final = (
    Variant("net.latency", _ALL),
    *(
        Variant(kind, (*_ONE, "minority"))
        for kind in (
            *("net.loss", "net.partition", "net.flap", "net.stall"),
            *("proc.kill", "proc.pause", "proc.starve"),
        )
    ),
)

_PACKAGES: Final = (
    _package("kill", "SIGKILL of one member", Variant("proc.kill")),
    _package("kill-majority", "SIGKILL of a majority", Variant("proc.kill", ("majority",))),
    _package("kill-all", "SIGKILL of all members", Variant("proc.kill", _ALL)),
    _package("pause", "SIGSTOP of one member", Variant("proc.pause")),
    _package("pause-majority", "SIGSTOP of a majority or all", Variant("proc.pause", _MOST)),
    _package("starve", "a member runs only in short time slices", Variant("proc.starve")),
    _package(
        "restarts",
        "members are restarted one by one, or one of them repeatedly",
        Variant("proc.restart_loop"),
        Variant("proc.rolling_restart", _ALL, {"graceful": (True, False)}),
    ),
    _partition("partition", "one member isolated", "isolate", *_ONE, mode=("close", "stall")),
    _partition("minority", "a minority isolated", "isolate", "minority", "majority"),
    _partition("majorities-ring", "members see different majorities", "majorities-ring", "all"),
    _partition("bridge", "two halves that only one member connects", "bridge", "all"),
    _partition("one-way", "a member only sends or receives", "isolate", *_ONE, direction=_ONE_WAY),
    _partition("partial", "two members that cannot reach each other", "partial", *_ONE),
    _partition("clients", "members without clients", "clients", "leader", "majority"),
    _package("flapping", "links that close and open repeatedly", Variant("net.flap")),
    _package("stall", "links that deliver everything late", Variant("net.stall", _LEADER_OR_ALL)),
    _package("slow-links", "delay and jitter on all peer links", Variant("net.latency", _ALL)),
    _package(
        "bad-links",
        "packet loss, low bandwidth, small pieces, resets, half-open connections",
        Variant("net.loss", _ALL, {"links": ("peers", "all")}),
        Variant("net.bandwidth", ("all", "leader")),
        Variant("net.slicer", _ALL, {"links": _ALL}),
        Variant("net.limit", _ALL),
        Variant("net.reset"),
        Variant("net.swallow"),
    ),
    _package(
        "bad-messages",
        "messages between members are lost, duplicated, reordered or damaged",
        *(Variant(f"net.{name}", _ALL) for name in ("drop", "duplicate", "reorder", "corrupt")),
    ),
    _package(
        "dropped-packets",
        "a long partition in which packets are dropped",
        # TCP retransmits after about 26 s, and then only after 53 s.
        Variant("host.partition", (*_ONE, "all"), duration_s=(28.0, 28.0)),
    ),
    _package(
        "dead-hosts",
        "a host fails silently, and returns with another address or the same",
        Variant("host.move"),
        Variant("host.crash"),
    ),
    _package(
        "bad-dns",
        "slow lookups, and names with a dead address",
        Variant("dns.slow"),
        Variant("dns.dead_address"),
    ),
    _package(
        "hanging-dns",
        "lookups of a dead member's name hang while another member restarts",
        Variant("dns.hang", duration_s=(12.0, 12.0)),
    ),
    _package("kill-workers", "SIGKILL of a member's workers", Variant("worker.kill")),
    _package("hung-workers", "SIGSTOP of a member's workers", Variant("worker.hang")),
    _package("hung-main", "SIGSTOP of a member but not its workers", Variant("worker.main_hang")),
    _package(
        "failpoints",
        "crashes, errors and delays before and after each step",
        Variant("proc.failpoint", values={"point": _POINTS, "nth": (1, 5, 40)}),
        Variant("proc.failpoint", values={"point": _POINTS[:3], "action": ("error",), "nth": (5,)}),
        Variant("proc.failpoint", values={"point": _POINTS, "action": ("delay",)}),
    ),
    _package(
        "power-loss",
        "SIGKILL and loss of unsynced writes",
        Variant(
            "disk.power_loss", ("leader", "all", "minority"), {"leaves": ("all", "torn", "some")}
        ),
    ),
    _package(
        "power-loss-all",
        "SIGKILL of all members, and loss of all unsynced writes",
        Variant("disk.power_loss", _ALL, {"leaves": ("all",)}),
    ),
    _package(
        "disk-errors",
        "fsync and reads fail, the disk is full",
        Variant("disk.sync_error"),
        Variant("disk.full"),
        Variant("disk.read_error", _FOLLOWER),
    ),
    _package("slow-disk", "fsync blocks or is slow", Variant("disk.stall"), Variant("disk.slow")),
    _package(
        "damage",
        "flipped bits, truncated files or a wiped disk on one member",
        Variant("disk.bit_flip", _FOLLOWER, {"files": _LOG_OR_DATABASE, "bits": (1, 20)}),
        Variant("disk.wipe", _FOLLOWER),
        Variant("disk.truncate", _FOLLOWER, {"files": _LOG_OR_DATABASE}),
    ),
    _package(
        "clocks",
        "wrong and jumping wall clocks",
        Variant("clock.skew", ("leader", "minority"), {"by_ms": (-3_600_000, 3_600_000)}),
        Variant("clock.strobe", _LEADER_OR_ALL),
    ),
    _package(
        "clock-restarts",
        "members that start with a wrong wall clock",
        Variant("clock.restart", _FOLLOWER, {"by_ms": (3_600_000,)}),
        Variant("clock.restart", _LEADER_OR_ALL, {"by_ms": (-86_400_000, 86_400_000)}),
    ),
    _package(
        "admin",
        "compaction, defragmentation, snapshots, replacement of a member",
        Variant("admin.compact", ("leader",)),
        Variant("admin.defragment", _LEADER_OR_ALL),
        Variant("admin.snapshot", _LEADER_OR_ALL),
        Variant("member.remove"),
    ),
    _package("transfer", "leadership transfers", Variant("admin.transfer", ("leader",))),
    _package(
        "membership", "members join and leave", Variant("member.remove"), Variant("member.add")
    ),
    _package(
        "burst",
        "far more calls than the group can apply",
        Variant("load.burst", ("all", *_ONE), duration_s=(3.0, 4.0)),
    ),
    Package(
        "churn",
        "members join and are removed while others are killed, paused or isolated",
        (
            *(Variant("member.remove"), Variant("member.add")),
            *(Variant("proc.kill"), Variant("proc.pause"), Variant("net.partition")),
            Variant("net.latency", _ALL),
        ),
        overlap=True,
        essential=2,
    ),
    Package("storm", "several faults at the same time", _STORM, overlap=True),
)

PACKAGES: Final[Mapping[str, Package]] = {one.name: one for one in _PACKAGES}
"""All packages by name."""


def draw_plan(names: Sequence[str], seconds: float, seed: int, lacking: frozenset[Feature]) -> Plan:
    """Draw the plan of a run; the same arguments give the same plan.

    Args:
        names: packages, which alternate; none gives an empty plan.
        seconds: duration of the load; only the first turn of each package may end after it.
        lacking: features that are not available; variants that want them are left out.
    """
    rng = Random(f"{seed}/plan")
    packages = [PACKAGES[name] for name in names]
    faults: list[PlannedFault] = []
    at_s = FIRST_FAULT_S
    turn = 0
    while packages:
        package = packages[turn % len(packages)]
        own_turn = turn // len(packages)
        drawn = _draw(package, own_turn, at_s, rng, lacking, first=not own_turn)
        ends = max((fault.at_s + fault.for_s for fault in drawn), default=seconds + 1)
        if not drawn or (own_turn and ends > seconds):
            break
        faults.extend(drawn)
        at_s = ends + rng.uniform(*PAUSE_S)
        turn += 1
    return Plan(tuple(faults), seed)


def _draw(
    package: Package,
    turn: int,
    at_s: float,
    rng: Random,
    lacking: frozenset[Feature],
    *,
    first: bool,
) -> list[PlannedFault]:
    """Draw one fault, or several overlapping ones."""
    variants = [one for one in package.variants if not one.wants & lacking]
    essential = package.variants[: package.essential] or variants
    if not variants or any(one.wants & lacking for one in essential):
        return []
    if not package.overlap:
        variant = variants[turn % len(variants)]
        return [variant.draw(at_s, rng, lacking, first=first, when_serving=True)]
    chosen = rng.sample(variants, min(len(variants), rng.randint(*STORM_KINDS)))
    ends = at_s + rng.uniform(*STORM_S)
    drawn = []
    for number in range(rng.randint(*STORM_FAULTS)):
        begins = at_s if number == 0 else rng.uniform(at_s, ends - DURATION_S[0])
        variant = rng.choice(chosen if number or not package.essential else essential)
        drawn.append(
            variant.draw(begins, rng, lacking, first=first and not number, when_serving=not number)
        )
    return sorted(drawn, key=lambda fault: fault.at_s)
