"""From measurements to one row for each cell and engine: medians over rounds, and ratios.

Ratios are computed within each round, and then their median. This cancels out changes of the
machine's speed between rounds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import attrs

from benchmarks.common.figures import median, ratio
from benchmarks.common.tables import BESIDE, MARK, Sheet, number
from benchmarks.kvstore.rounds import Measurement

ETCD: Final = "etcd"


@attrs.frozen(slots=True)
class Figures:
    """Medians over the rounds of one cell on one system."""

    rate: float
    p50_ms: float
    p99_ms: float
    cpu_us: float | None
    client_cpu_us: float | None
    operations: int
    errors: int
    first_error: str

    @classmethod
    def of(cls, measurements: Sequence[Measurement]) -> Figures:
        """Summarize the rounds of one cell; operations and errors are summed."""
        loads = [measurement.load for measurement in measurements]
        client_us = [ratio(load.client_cpu_s * 1e6, load.operations) for load in loads]
        return cls(
            rate=median(load.rate for load in loads) or 0.0,
            p50_ms=median(load.p50_ms for load in loads) or 0.0,
            p99_ms=median(load.p99_ms for load in loads) or 0.0,
            cpu_us=median(measurement.cpu_us for measurement in measurements),
            client_cpu_us=median(client_us),
            operations=sum(load.operations for load in loads),
            errors=sum(load.errors for load in loads),
            first_error=next((load.first_error for load in loads if load.first_error), ""),
        )


@attrs.frozen(slots=True)
class Row:
    """One cell: ours, etcd's, and ours divided by etcd's (None where etcd was not measured).

    ``loop_gap_ms`` is the median over the rounds of the longest gap, ``loop_gap_worst_ms`` the
    longest of all. ``bad_rounds`` are the rounds in which a request failed, on either system.
    """

    client: str
    operation: str
    callers: int
    system: str
    peer: str
    """The release of etcd; empty if none was measured."""
    ours: Figures
    etcd: Figures | None
    rate_ratio: float | None
    p50_ratio: float | None
    p99_ratio: float | None
    cpu_ratio: float | None
    loop_gap_ms: float | None
    loop_gap_worst_ms: float | None
    bad_rounds: tuple[int, ...]


def summarize(measurements: Iterable[Measurement]) -> list[Row]:
    """Return a row for each cell, each of our systems and each etcd, in the measured order."""
    cells: dict[tuple[str, str, int], dict[str, list[Measurement]]] = {}
    for one in measurements:
        systems = cells.setdefault((one.client, one.operation, one.callers), {})
        systems.setdefault(one.system, []).append(one)
    return [
        _row(ours, theirs)
        for systems in cells.values()
        for name, ours in systems.items()
        if not name.startswith(ETCD)
        for theirs in [systems[peer] for peer in systems if peer.startswith(ETCD)] or [[]]
    ]


def _row(ours: list[Measurement], theirs: list[Measurement]) -> Row:
    first = ours[0]
    other = {measurement.round: measurement for measurement in theirs}
    pairs = [(mine, other[mine.round]) for mine in ours if mine.round in other]

    def ratios(figure: Callable[[Measurement], float | None]) -> float | None:
        return median(ratio(figure(mine), figure(its)) for mine, its in pairs)

    gaps = [one.loop_gap_s * 1000 for one in ours if one.loop_gap_s is not None]
    return Row(
        client=first.client,
        operation=first.operation,
        callers=first.callers,
        system=first.system,
        peer=theirs[0].system if theirs else "",
        ours=Figures.of(ours),
        etcd=Figures.of(theirs) if theirs else None,
        rate_ratio=ratios(lambda one: one.load.rate),
        p50_ratio=ratios(lambda one: one.load.p50_ms),
        p99_ratio=ratios(lambda one: one.load.p99_ms),
        cpu_ratio=ratios(lambda one: one.cpu_us),
        loop_gap_ms=median(gaps),
        loop_gap_worst_ms=max(gaps, default=None),
        bad_rounds=tuple(sorted({one.round for one in [*ours, *theirs] if one.load.errors})),
    )


def as_json(
    machine: dict[str, str],
    settings: dict[str, Any],
    measurements: Sequence[Measurement],
    rows: Sequence[Row],
) -> dict[str, Any]:
    """Return everything, for ``--json``: every single measurement, and the rows made of them."""
    return {
        "machine": machine,
        "settings": settings,
        "measurements": [
            {
                **attrs.asdict(one),
                "rate": one.load.rate,
                "cpu_us": one.cpu_us,
            }
            for one in measurements
        ],
        "rows": [attrs.asdict(row) for row in rows],
    }


def side_by_side(rows: Sequence[Row]) -> Sheet:
    """Return the table of kvstore beside etcd: both figures, and the ratio of some."""
    headings = (
        *("client", "operation", "callers", "system"),
        *("ops/s", "ratio", "p50 ms", "p99 ms", "CPU µs", "ratio", "gap ms"),
    )
    table = []
    for row in rows:
        mark = f" {MARK}" if row.bad_rounds else ""
        table.append(
            (
                row.client,
                row.operation,
                f"{row.callers}{mark}",
                row.system + (BESIDE + row.peer if row.etcd else ""),
                both(row, lambda figures: figures.rate, ",.0f"),
                number(row.rate_ratio, ".2f"),
                both(row, lambda figures: figures.p50_ms, ".2f"),
                both(row, lambda figures: figures.p99_ms, ".1f"),
                both(row, lambda figures: figures.cpu_us, ",.0f"),
                number(row.cpu_ratio, ".1f"),
                number(row.loop_gap_ms, ".0f"),
            )
        )
    return Sheet(headings, tuple(table), 4, error_notes(rows))


def error_notes(rows: Sequence[Row]) -> tuple[str, ...]:
    """Return a line for each row in which requests failed."""
    notes = []
    for row in rows:
        for name, figures in ((row.system, row.ours), (row.peer, row.etcd)):
            if figures is not None and figures.errors:
                notes.append(error_note(row, name, figures))
    return tuple(dict.fromkeys(notes))


def error_note(row: Row, system: str, figures: Figures) -> str:
    """Return what went wrong on one system in one row."""
    rounds = ", ".join(map(str, row.bad_rounds))
    return (
        f"{MARK} {row.client} {row.operation} {row.callers} on {system}: {figures.errors} of "
        f"{figures.errors + figures.operations} requests failed (round {rounds}), "
        f"the first with: {figures.first_error}"
    )


def both(row: Row, figure: Callable[[Figures], float | None], form: str) -> str:
    """Return our figure, and etcd's beside it where there is one."""
    ours = number(figure(row.ours), form)
    return ours if row.etcd is None else ours + BESIDE + number(figure(row.etcd), form)
