"""Data of the timeline: operations of the clients, faults, roles of the members, load and latency.

The size is limited, so that the page of a long run stays usable: at most ``OPERATIONS_SHOWN_MAX``
operations (all around the first violation, every n-th of the others), ``LANES_MAX`` lanes of
clients and ``BUCKETS_MAX`` points per curve. The curves count all operations. Times are
microseconds since the first event.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import attrs

from chaos.history.format import FaultEvent, History, Operation, Outcome, StatusEvent
from chaos.report.wording import describe

OPERATIONS_SHOWN_MAX: Final = 50_000
LANES_MAX: Final = 64
BUCKETS_MAX: Final = 240
BUCKET_MIN_US: Final = 100_000
FAULTS_SHOWN_MAX: Final = 500
STATUSES_SHOWN_MAX: Final = 5_000
UNKNOWN_LENGTH_NS: Final = 1_000_000_000
"""Drawn length of an operation that never ended, unless its lane has another one before."""

OUTCOMES: Final = (Outcome.OK, Outcome.FAIL, Outcome.UNKNOWN)


@attrs.frozen(slots=True)
class Window:
    """A period of a run, in the history's nanoseconds."""

    begin: int
    end: int


def whole(history: History) -> Window:
    times = [operation.start for operation in history.operations]
    times += [operation.last_time for operation in history.operations]
    times += [fault.t for fault in history.faults]
    times += [status.t for status in history.statuses]
    return Window(min(times, default=0), max(times, default=0))


def timeline(history: History, focus: Window | None) -> dict[str, Any]:
    """Return everything that the page's script draws, as a JSON value.

    Args:
        focus: period of the first violation, whose operations are always shown.
    """
    run = whole(history)
    operations = sorted(history.operations, key=lambda operation: operation.start)
    lanes = assign_lanes(operations)
    shown = choose_shown([op for op in operations if lanes[op.process] < LANES_MAX], focus)
    return {
        "length": _us(run.end - run.begin),
        "focus": focus and [_us(focus.begin - run.begin), _us(focus.end - run.begin)],
        "lanes": min(LANES_MAX, 1 + max(lanes.values(), default=-1)),
        "operations": _columns(shown, lanes, run.begin),
        "operations_in_all": len(operations),
        "operations_shown": len(shown),
        "curves": curves(operations, run),
        "faults": fault_bands(history.faults[: 3 * FAULTS_SHOWN_MAX], run)[:FAULTS_SHOWN_MAX],
        "members": role_spans(history.statuses[:STATUSES_SHOWN_MAX], run),
    }


def _us(ns: int) -> int:
    return ns // 1000


def assign_lanes(operations: Sequence[Operation]) -> dict[int, int]:
    """Assign a lane to each process; processes that do not overlap can share a lane."""
    first: dict[int, int] = {}
    last: dict[int, int] = {}
    for operation in operations:
        first.setdefault(operation.process, operation.start)
        last[operation.process] = max(operation.last_time, last.get(operation.process, 0))
    lanes: dict[int, int] = {}
    busy: list[tuple[int, int]] = []
    free: list[int] = []
    for process in sorted(first, key=lambda process: (first[process], process)):
        while busy and busy[0][0] < first[process]:
            heapq.heappush(free, heapq.heappop(busy)[1])
        lane = heapq.heappop(free) if free else len(busy)
        lanes[process] = lane
        heapq.heappush(busy, (last[process], lane))
    return lanes


def choose_shown(operations: Sequence[Operation], focus: Window | None) -> list[Operation]:
    """Return at most ``OPERATIONS_SHOWN_MAX``: those in ``focus``, and every n-th of the others."""
    if len(operations) <= OPERATIONS_SHOWN_MAX:
        return list(operations)
    inside = [op for op in operations if focus and focus.begin <= op.start <= focus.end]
    inside = inside[:OPERATIONS_SHOWN_MAX]
    kept = {operation.id for operation in inside}
    others = [operation for operation in operations if operation.id not in kept]
    remaining = OPERATIONS_SHOWN_MAX - len(inside)
    if remaining:
        step = -(-len(others) // remaining)
        kept.update(operation.id for operation in others[::step])
    return [operation for operation in operations if operation.id in kept]


def _columns(
    operations: Sequence[Operation], lanes: Mapping[int, int], begin: int
) -> dict[str, Any]:
    """Return one list per field, a third of the size of one object per operation."""
    kinds = sorted({operation.f for operation in operations})
    next_start: dict[int, int] = {}
    ends = []
    for operation in reversed(operations):
        lane = lanes[operation.process]
        end = operation.end
        if end is None:
            end = operation.start + UNKNOWN_LENGTH_NS
            end = min(end, next_start.get(lane, end))
        next_start[lane] = operation.start
        ends.append(_us(end - begin))
    return {
        "kinds": kinds,
        "id": [operation.id for operation in operations],
        "lane": [lanes[operation.process] for operation in operations],
        "start": [_us(operation.start - begin) for operation in operations],
        "end": ends[::-1],
        "outcome": [OUTCOMES.index(operation.outcome) for operation in operations],
        "kind": [kinds.index(operation.f) for operation in operations],
        "text": [describe(operation) for operation in operations],
    }


def curves(operations: Iterable[Operation], run: Window) -> dict[str, Any]:
    """Return completions per second by outcome, and quantiles of the latency."""
    length = _us(run.end - run.begin) + 1
    width = max(BUCKET_MIN_US, -(-length // BUCKETS_MAX))
    number = -(-length // width)
    counts = [[0] * number for _ in OUTCOMES]
    latencies: list[list[float]] = [[] for _ in range(number)]
    for operation in operations:
        bucket = _us(operation.last_time - run.begin) // width
        counts[OUTCOMES.index(operation.outcome)][bucket] += 1
        if operation.outcome is Outcome.OK and operation.end is not None:
            latencies[bucket].append((operation.end - operation.start) / 1e6)
    for values in latencies:
        values.sort()

    def quantile(share: float) -> list[float | None]:
        return [
            round(values[min(len(values) - 1, int(share * len(values)))], 3) if values else None
            for values in latencies
        ]

    return {
        "width": width,
        "per_second": [[round(count * 1e6 / width, 1) for count in row] for row in counts],
        "median": quantile(0.5),
        "p99": quantile(0.99),
        "worst": quantile(1.0),
    }


def fault_bands(faults: Iterable[FaultEvent], run: Window) -> list[dict[str, Any]]:
    """Return the period of each fault; overlapping faults get different rows."""
    active: dict[tuple[str, tuple[str, ...], int], dict[str, Any]] = {}
    bands: list[dict[str, Any]] = []
    for fault in sorted(faults, key=lambda fault: fault.t):
        key = fault.kind, fault.target, fault.number
        at = _us(fault.t - run.begin)
        if fault.phase == "start":
            used = {band["row"] for band in active.values()}
            active[key] = {
                "kind": fault.kind,
                "label": fault.evidence or fault.kind,
                "target": ", ".join(fault.target),
                "start": at,
                "end": _us(run.end - run.begin),
                "row": next(row for row in range(len(used) + 1) if row not in used),
                "evidence": fault.evidence,
                "effective": True,
            }
            bands.append(active[key])
        elif fault.phase == "effect" and key in active:
            active[key].update(evidence=fault.evidence, effective=fault.effective)
        elif fault.phase == "end" and key in active:
            active.pop(key)["end"] = at
    return bands


def role_spans(statuses: Iterable[StatusEvent], run: Window) -> list[dict[str, Any]]:
    spans: dict[str, list[list[Any]]] = {}
    end = _us(run.end - run.begin)
    for status in statuses:
        own = spans.setdefault(status.member, [])
        at = _us(status.t - run.begin)
        if own:
            own[-1][1] = at
        own.append([at, end, status.role, status.term])
    return [{"name": member, "spans": own} for member, own in sorted(spans.items())]
