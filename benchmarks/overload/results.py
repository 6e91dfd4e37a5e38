"""Turns the points of the overload benchmark into a table and a chart."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Final

from benchmarks.common.chart import AHEAD, BEHIND
from benchmarks.common.lines import (
    Line,
    line_chart,
    linear_ticks,
    logarithmic_ticks,
    panel,
    panel_row,
)
from benchmarks.common.tables import NOTHING, Sheet, number
from benchmarks.overload.load import Point
from benchmarks.overload.systems import PAIRS

HEADINGS: Final = (
    *("load", "offered/s", "successful/s", "÷ capacity", "p50 ms", "p99 ms", "not applied"),
    *("unknown", "recovery s", "CPU ms", "leader changed", "memory MiB"),
)
LATE_MS: Final = 250

Lines = dict[str, list[Point]]
"""The points of each system, by its colour."""


def table(points: Sequence[Point], recovery_limit_s: float) -> Sheet:
    """Return a row for each point, below a heading for its system."""
    rows: list[tuple[str, ...]] = []
    for label, group in groupby(points, _label):
        rows.append((f"**{label}**", *[""] * (len(HEADINGS) - 1)))
        rows += [_row(point, recovery_limit_s) for point in group]
    notes = tuple(
        f"With {each.system} at {each.load:g} ×, calls started up to {each.lateness_ms:,.0f} ms "
        "late, because the load generator could not keep up."
        for each in points
        if each.lateness_ms > LATE_MS
    )
    return Sheet(HEADINGS, tuple(rows), 1, notes)


def _label(point: Point) -> str:
    return f"{point.system}, capacity {point.capacity:,.1f}/s"


def _row(point: Point, recovery_limit_s: float) -> tuple[str, ...]:
    return (
        f"{point.load:g} ×",
        f"{point.load * point.capacity:,.0f}",
        f"{point.rate:,.1f}",
        f"{point.rate / point.capacity:.2f}",
        number(point.p50_ms, ",.0f"),
        number(point.p99_ms, ",.0f"),
        f"{100 * point.not_applied:.1f} %",
        f"{100 * point.unknown:.1f} %",
        f"over {recovery_limit_s:g}" if point.recovery_s is None else f"{point.recovery_s:.2f}",
        number(point.cpu_ms, ",.1f"),
        {None: NOTHING, False: "no", True: "yes"}[point.leader_changed],
        number(point.memory_mib, ",.0f"),
    )


def chart(points: Sequence[Point]) -> str:
    """Return SVG with a row of panels for each pair of systems, and a line for each system."""
    rows: list[Lines] = []
    for pair in PAIRS:
        lines = {
            color: line
            for system, color in zip(pair, (AHEAD, BEHIND), strict=True)
            if (line := [point for point in points if point.system == system])
        }
        if lines:
            rows.append(lines)
    return line_chart([_panels(lines) for lines in rows])


def _panels(lines: Lines) -> Iterator[str]:
    points = [point for line in lines.values() for point in line]
    rates = linear_ticks(max(max(each.rate, each.capacity) for each in points))
    shares = linear_ticks(max(1, *(each.rate / each.capacity for each in points)))
    slowest_ms = max(10_000, *(each.p99_ms or 0 for each in points))
    times = logarithmic_ticks(slowest_ms)
    latency = "latency, ms: p50, and p99 (dashed)"
    panels = (
        _panel(lines, "successful calls per second", rates, [lambda each: each.rate]),
        _panel(lines, "successful ÷ capacity", shares, [lambda each: each.rate / each.capacity]),
        _panel(lines, latency, times, [lambda each: each.p50_ms, lambda each: each.p99_ms]),
    )
    return panel_row({color: _label(line[0]) for color, line in lines.items()}, panels)


def _panel(
    lines: Lines,
    title: str,
    ticks: Sequence[float],
    figures: Sequence[Callable[[Point], float | None]],
) -> Iterator[str]:
    """Draw the first figure solid and the second dashed."""
    drawn = [
        Line(color, [(point.load, figure(point)) for point in line], dashes)
        for color, line in lines.items()
        for figure, dashes in zip(figures, ("none", "4 3"), strict=False)
    ]
    return panel(title, "offered load ÷ capacity", ticks, drawn)
