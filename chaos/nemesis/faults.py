"""The fault types: names, possible targets, options, and requirements.

Plans, histories and reports use these names (``layer.fault``), for real processes and for the
simulator. ``chaos.nemesis.injectors`` applies the faults to processes, ``chaos.sim.plan`` to the
simulator.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs

from chaos.cluster.targets.base import Feature
from consensus.engine import Fault
from consensus.runtime import failpoints

Value = str | int | float | bool


@attrs.frozen(slots=True)
class Option:
    """An option of a fault type.

    Args:
        default: also determines the type.
        text: meaning and unit.
    """

    default: Value
    text: str
    choices: tuple[str, ...] = ()
    low: float = 0
    high: float = float("inf")


ROLES: Final = ("leader", "follower", "minority", "majority", "all")
"""Possible targets beside a member's name; the members are chosen when the fault starts."""


@attrs.frozen(slots=True)
class FaultType:
    """A fault type.

    Args:
        targets: allowed roles; the first is the default.
        must_survive: faults that an engine must survive to lose nothing.
    """

    kind: str
    text: str
    targets: tuple[str, ...]
    must_survive: Fault = Fault.NONE
    wants: frozenset[Feature] = frozenset()
    options: Mapping[str, Option] = attrs.field(factory=dict)

    def must_survive_on(self, target: str) -> Fault:
        """Return the faults that an engine must survive if this fault has the given target."""
        at_once = self.kind != "proc.rolling_restart" and target in ("majority", "all")
        if self.must_survive & Fault.PROCESS_CRASH_MINORITY and at_once:
            return self.must_survive | Fault.PROCESS_CRASH_ALL
        return self.must_survive

    def wants_for(self, options: Mapping[str, Value]) -> frozenset[Feature]:
        """Return the features that this fault uses with the given options."""
        stalls = options.get("mode") == "stall" or options.get("shape") == "majorities-ring"
        if stalls or options.get("direction", "both") != "both":
            return self.wants | {Feature.TOXID}  # Toxiproxy can only close links
        return self.wants


def _fault(
    kind: str,
    text: str,
    targets: tuple[str, ...],
    must_survive: Fault = Fault.NONE,
    wants: frozenset[Feature] = frozenset(),
    **options: Option,
) -> FaultType:
    return FaultType(kind, text, targets, must_survive, wants, options)


def _toxic(
    kind: str,
    text: str,
    wants: frozenset[Feature],
    must_survive: Fault = Fault.NONE,
    **options: Option,
) -> FaultType:
    """A fault that is a toxic in the links of its targets."""
    links = Option("peers", "affected links", choices=("peers", "clients", "all"))
    targets = ("all", *ROLES[:-1])
    return _fault(kind, text, targets, must_survive, wants, links=links, **options)


def _admin(kind: str, text: str, *wants: Feature, **options: Option) -> FaultType:
    every_s = Option(0.5, "seconds between two calls", low=0.01)
    features = frozenset({Feature.ADMIN, *wants})
    targets = ("leader", "follower", "all")
    return _fault(kind, text, targets, Fault.NONE, features, every_s=every_s, **options)


_ANY: Final = ("follower", "leader", "minority", "majority", "all")
_ONE: Final = ("follower", "leader")
_CRASH: Final = Fault.PROCESS_CRASH_MINORITY
_TOXID: Final = frozenset({Feature.TOXID})
_FRAMES: Final = frozenset({Feature.TOXID, Feature.FRAMES})
_LOSSY_DISK: Final = frozenset({Feature.LOSSY_DISK})
_CLOCK: Final = frozenset({Feature.CLOCK})
_MEMBERSHIP: Final = frozenset({Feature.MEMBERSHIP})
_HOSTS: Final = frozenset({Feature.HOSTS})
_WORKERS: Final = frozenset({Feature.WORKERS})
_BY_MS: Final = Option(60_000, "error in milliseconds, negative for the past", low=-(10**12))
_FILES: Final = Option("log", "affected files", choices=("log", "database", "any"))

_TYPES: Final = (
    _fault(
        "net.partition",
        "Members cannot reach each other, or clients cannot reach members.",
        ROLES,
        Fault.PARTITION,
        shape=Option(
            "isolate",
            "isolate: the target from all others; majorities-ring: each member receives from a "
            "different majority; bridge: two halves that only one member connects; partial: the "
            "target and one other member; clients: the target from its clients",
            choices=("isolate", "majorities-ring", "bridge", "partial", "clients"),
        ),
        direction=Option(
            "both",
            "in: the target receives nothing; out: it sends nothing (both stall)",
            choices=("both", "in", "out"),
        ),
        mode=Option(
            "close",
            "close: connections are closed and refused; stall: data is delayed until the end",
            choices=("close", "stall"),
        ),
    ),
    _fault(
        "net.stall",
        "The target's peer links deliver nothing, and then everything at once at the end.",
        ROLES,
        wants=_TOXID,
    ),
    _fault(
        "net.flap",
        "The target's peer links close and open repeatedly.",
        ROLES,
        Fault.PARTITION,
        every_s=Option(0.5, "seconds between two changes", low=0.05),
    ),
    _toxic(
        "net.latency",
        "Data is delayed.",
        frozenset(),
        delay_ms=Option(60, "added to a round trip, milliseconds"),
        jitter_ms=Option(20, "variation of the delay, milliseconds"),
    ),
    _toxic(
        "net.bandwidth",
        "The bandwidth is limited.",
        _TOXID,
        rate_kb=Option(50, "kilobytes per second in each direction", low=1),
    ),
    _toxic(
        "net.slicer",
        "Data arrives in small pieces.",
        _TOXID,
        size=Option(64, "bytes per piece", low=1),
        delay_us=Option(1000, "between two pieces, microseconds"),
    ),
    _toxic(
        "net.limit",
        "Connections close after a number of bytes, even within a message.",
        _TOXID,
        bytes=Option(20_000, "bytes in each direction", low=1),
    ),
    _toxic(
        "net.reset",
        "Connections are reset (TCP RST) soon after their first byte.",
        _TOXID,
        after_ms=Option(100, "milliseconds after the first byte"),
    ),
    _toxic(
        "net.swallow", "Connections stay open but lose all data; they close at the end.", _TOXID
    ),
    _toxic(
        "net.loss",
        "Packets are lost, and TCP sends them again, which delays the following data.",
        _TOXID,
        rate=Option(0.1, "probability", high=1),
        resend_ms=Option(200, "delay of a lost packet, milliseconds"),
    ),
    _toxic(
        "net.drop",
        "Messages between members are lost.",
        _FRAMES,
        Fault.MESSAGE_LOSS,
        rate=Option(0.1, "probability for each message", high=1),
    ),
    _toxic(
        "net.duplicate",
        "Messages between members arrive twice.",
        _FRAMES,
        Fault.MESSAGE_DUPLICATION,
        rate=Option(0.2, "probability for each message", high=1),
        late=Option(20, "maximum number of messages before the copy", low=1, high=1000),
    ),
    _toxic(
        "net.reorder",
        "Messages between members arrive out of order.",
        _FRAMES,
        Fault.MESSAGE_REORDERING,
        rate=Option(0.2, "probability for each message", high=1),
        late=Option(5, "maximum number of messages that overtake it", low=1, high=1000),
    ),
    _toxic(
        "net.corrupt",
        "Bits of messages between members are flipped.",
        _FRAMES,
        rate=Option(0.01, "probability for each read of up to 32 KiB", high=1),
    ),
    _fault(
        "host.partition",
        "All packets between each target and the other members are dropped.",
        _ANY,
        Fault.PARTITION,
        _HOSTS,
    ),
    _fault(
        "host.crash",
        "The target's host fails without closing its connections, and restarts at the end.",
        _ANY,
        _CRASH,
        _HOSTS,
    ),
    _fault(
        "host.move",
        "The target's host fails; at the end the member starts on a host with another IP address.",
        _ANY,
        _CRASH,
        _HOSTS,
    ),
    _fault(
        "dns.slow",
        "The name server answers late, and the target is restarted.",
        _ANY,
        _CRASH,
        _HOSTS,
        delay_ms=Option(1500, "delay of each answer, milliseconds", high=4000),
    ),
    _fault(
        "dns.dead_address",
        "The first address of each name drops all packets, and the target is restarted.",
        _ANY,
        _CRASH,
        _HOSTS,
    ),
    _fault(
        "dns.hang",
        "The target is down, lookups of its name get no answer, and another member is restarted.",
        _ONE,
        _CRASH | Fault.PROCESS_CRASH_ALL,
        _HOSTS,
    ),
    _fault("worker.kill", "The target's workers are killed (SIGKILL).", _ANY, wants=_WORKERS),
    _fault("worker.hang", "The target's workers are frozen (SIGSTOP).", _ANY, wants=_WORKERS),
    _fault(
        "worker.main_hang",
        "The target's main process is frozen (SIGSTOP) while its workers run.",
        _ONE,
        Fault.PAUSE,
        _WORKERS,
    ),
    _fault(
        "proc.kill", "The process is killed (SIGKILL), and restarted at the end.", ROLES, _CRASH
    ),
    _fault(
        "proc.pause",
        "The process is frozen (SIGSTOP), and continues at the end.",
        ROLES,
        Fault.PAUSE,
    ),
    _fault(
        "proc.starve",
        "The target runs only in short time slices.",
        ROLES,
        Fault.PAUSE,
        run_ms=Option(20, "length of a slice, milliseconds", low=1),
        stop_ms=Option(80, "pause between two slices, milliseconds", low=1),
    ),
    _fault(
        "proc.rolling_restart",
        "One member after the other is restarted, as soon as the previous one serves.",
        ("all",),
        _CRASH,
        graceful=Option(False, "SIGTERM instead of SIGKILL"),
    ),
    _fault(
        "proc.restart_loop",
        "The target is killed and restarted repeatedly.",
        ROLES,
        _CRASH,
        every_s=Option(0.7, "seconds between two kills", low=0.05),
    ),
    _fault(
        "proc.failpoint",
        "The target is restarted so that it crashes, fails or waits at one step of its code.",
        _ONE,
        _CRASH,
        frozenset({Feature.FAILPOINTS}),
        point=Option("wal.before_sync", "failpoint", choices=tuple(failpoints.POINTS)),
        action=Option("crash", "what happens there", choices=("crash", "error", "delay")),
        delay_ms=Option(200, "length of a delay, milliseconds", high=failpoints.DELAY_MS_MAX),
        nth=Option(5, "the visit at which it triggers; a delay also at all later visits", low=1),
    ),
    _fault(
        "disk.power_loss",
        "Power failure: the process is killed and unsynced writes are lost; restarted at the end.",
        _ANY,
        _CRASH | Fault.POWER_LOSS,
        _LOSSY_DISK,
        leaves=Option(
            "torn",
            "all: lose all unsynced writes; torn: keep the first ones and half of the next; some: "
            "keep random sectors",
            choices=("all", "torn", "some"),
        ),
    ),
    _fault(
        "disk.sync_error",
        "Flushing to disk fails (EIO) and drops the data; restarted at the end.",
        _ANY,
        _CRASH,
        _LOSSY_DISK,
        count=Option(1, "number of failing syncs", low=1),
    ),
    _fault(
        "disk.read_error",
        "The target is restarted, and disk reads fail (EIO); restarted at the end.",
        _ANY,
        _CRASH,
        _LOSSY_DISK,
        count=Option(100, "number of failing reads; the kernel repeats some", low=1),
    ),
    _fault(
        "disk.full",
        "Disk writes fail (ENOSPC), as on a full copy-on-write file system.",
        _ANY,
        _CRASH,
        _LOSSY_DISK,
    ),
    _fault("disk.stall", "Flushing to disk blocks until the end.", _ANY, Fault.PAUSE, _LOSSY_DISK),
    _fault(
        "disk.slow",
        "Flushing to disk is slow.",
        _ANY,
        Fault.PAUSE,
        _LOSSY_DISK,
        delay_ms=Option(200, "additional delay, milliseconds"),
    ),
    _fault(
        "disk.bit_flip",
        "Bits of a file flip while the target is down; undone at the end if it cannot serve.",
        _ONE,
        _CRASH | Fault.DISK_CORRUPTION,
        files=_FILES,
        bits=Option(1, "number of bits", low=1, high=1000),
    ),
    _fault(
        "disk.truncate",
        "A file is truncated while the target is down; undone at the end if it cannot serve.",
        _ONE,
        _CRASH | Fault.DISK_CORRUPTION,
        files=_FILES,
        bytes=Option(200, "number of lost bytes", low=1),
    ),
    _fault("disk.wipe", "The target is down, and its data is missing until the end.", _ONE, _CRASH),
    _fault(
        "clock.skew",
        "The target's wall clock is wrong until the end.",
        _ANY,
        wants=_CLOCK,
        by_ms=_BY_MS,
    ),
    _fault(
        "clock.restart",
        "The target restarts with a wall clock that is wrong until the end.",
        _ANY,
        _CRASH,
        wants=_CLOCK,
        by_ms=_BY_MS,
    ),
    _fault(
        "clock.strobe",
        "The target's wall clock jumps back and forth.",
        _ANY,
        wants=_CLOCK,
        by_ms=_BY_MS,
        every_ms=Option(50, "between two jumps, milliseconds", low=1),
    ),
    _admin(
        "admin.compact",
        "The history is compacted repeatedly.",
        keep=Option(50, "number of revisions that are kept"),
    ),
    _admin("admin.defragment", "The target is defragmented repeatedly."),
    _admin("admin.snapshot", "A snapshot of the target is downloaded repeatedly."),
    _admin("admin.transfer", "Leadership is transferred repeatedly.", Feature.TRANSFER),
    _fault(
        "member.add",
        "A new member joins as a learner and is promoted; at the end the target is removed.",
        _ONE,
        wants=_MEMBERSHIP,
    ),
    _fault(
        "member.remove",
        "The target is removed; at the end a new member replaces it.",
        _ONE,
        wants=_MEMBERSHIP,
    ),
    _fault(
        "load.burst",
        "Commands are slow on all members, and the target gets far more calls than it can apply.",
        ("all", *ROLES[:-1]),
        wants=frozenset({Feature.SLOW_COMMANDS}),
        calls=Option(2000, "number of calls, spread over the fault's duration", low=1, high=20_000),
        apply_ms=Option(50, "added to each command, milliseconds", low=1, high=200),
    ),
)

FAULT_TYPES: Final[Mapping[str, FaultType]] = {one.kind: one for one in _TYPES}
"""All fault types by name."""
