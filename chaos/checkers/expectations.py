"""Which violations are expected, because an engine does not claim to survive a fault.

Each engine declares the faults that it survives without losing an acknowledged command
(``consensus.engine.Capabilities``). A violation is always reported as ``violated``; under other
faults it counts as expected.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from chaos.checkers.verdict import Kind
from chaos.engines import sample_engine
from consensus.engine import Capabilities, Fault
from consensus.engines.native.capabilities import CAPABILITIES as NATIVE
from consensus.engines.pysyncobj.engine import CAPABILITIES as PYSYNCOBJ

ETCD: Final = Capabilities(
    survives=Fault.PROCESS_CRASH_MINORITY
    | Fault.PROCESS_CRASH_ALL
    | Fault.POWER_LOSS
    | Fault.PARTITION
    | Fault.PAUSE
    | Fault.MESSAGE_LOSS
    | Fault.MESSAGE_DUPLICATION
    | Fault.MESSAGE_REORDERING,
    membership_change=True,
    learners=True,
    read_index=True,
    leadership_transfer=True,
)
"""According to etcd's documentation."""

DECLARATIONS: Final[Mapping[str, Capabilities]] = {
    "native": NATIVE,
    "pysyncobj": PYSYNCOBJ,
    "etcd": ETCD,
}
"""The capabilities of the engines that have a name."""

LOSS: Final = frozenset(
    {
        Kind.LOST_WRITE,
        Kind.MEMBERS_DISAGREE,
        Kind.REPORTED_PROBLEM,
        Kind.STALE_READ,
        Kind.WRONG_READ,
        Kind.READ_OF_NOTHING,
        Kind.DUPLICATE_REVISION,
        Kind.MOVED_WRITE,
        Kind.REVISION_NOT_INCREASING,
        Kind.REVISION_GAP,
        Kind.CAS_WRONGLY_APPLIED,
        Kind.CAS_WRONGLY_REFUSED,
        *(Kind.G0, Kind.G1C, Kind.G_SINGLE, Kind.G2, Kind.INCOMPATIBLE_ORDER),
        *(Kind.LOST_ELEMENT, Kind.LOST_ITEM, Kind.RECEIVED_TWICE, Kind.OUT_OF_ORDER),
        *(Kind.WRONG_TOTAL, Kind.APPLIED_TWICE, Kind.WRONGLY_EMPTY),
        *(Kind.WATCH_GAP, Kind.WATCH_WRONG_EVENT, Kind.WATCH_PREVIOUS, Kind.WATCH_BOOKMARK),
        *(Kind.NOT_THE_HOLDER, Kind.TWO_HOLDERS, Kind.TOKEN_ORDER, Kind.WRONG_LEADER),
    }
)
"""Findings that the loss of an acknowledged write can cause."""


def flag_names(flags: Fault) -> list[str]:
    return [(flag.name or "").lower().replace("_", " ") for flag in Fault if flag and flag in flags]


def declaration_of(engine: str) -> Capabilities | None:
    """Return what ``Target.engine`` declares, or None for a system that declares nothing."""
    return sample_engine(engine).capabilities if ":" in engine else DECLARATIONS.get(engine)


def not_survived(engine: str) -> Fault:
    declared = declaration_of(engine)
    return Fault.NONE if declared is None else ~Fault.NONE & ~declared.survives


def split_expected(
    engine: str, needed: Fault, counts: Mapping[Kind, int]
) -> tuple[dict[Kind, int], dict[Kind, int]]:
    """Divide findings into (expected, unexpected).

    Args:
        needed: faults of the run that the engine had to survive.
    """
    excused = LOSS if needed & not_survived(engine) else frozenset[Kind]()
    expected = {kind: count for kind, count in counts.items() if kind in excused}
    unexpected = {kind: count for kind, count in counts.items() if kind not in excused}
    return expected, unexpected


def expected_reason(engine: str, unsafe: str, unexpected: Mapping[str, int]) -> str:
    """Return why a violation was expected, in one sentence; "" if it was not.

    Args:
        unexpected: findings that ``split_expected`` did not excuse.
    """
    if unsafe:
        return unsafe
    if unexpected:
        return ""
    return f"{engine} does not claim to survive {', '.join(flag_names(not_survived(engine)))}"
