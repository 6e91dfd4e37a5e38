"""Turns the points of the overload benchmark into a table and a chart."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import Final

from benchmarks.common.chart import AHEAD, BEHIND, WIDTH
from benchmarks.common.tables import NOTHING, Sheet, number
from benchmarks.overload.load import Point
from benchmarks.overload.systems import PAIRS

HEADINGS: Final = (
    *("load", "offered/s", "successful/s", "÷ capacity", "p50 ms", "p99 ms", "not applied"),
    *("unknown", "recovery s", "CPU ms", "leader changed", "memory MiB"),
)
LATE_MS: Final = 250
PANEL_WIDTH: Final = 268
LEGEND_WIDTH: Final = 230
ROW_HEIGHT: Final = 256
PLOT_WIDTH: Final = 205
PLOT_HEIGHT: Final = 140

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
    height = ROW_HEIGHT * len(rows)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for place, lines in enumerate(rows):
        parts += [f'<g transform="translate(0 {place * ROW_HEIGHT})">', *_panels(lines), "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _panels(lines: Lines) -> Iterator[str]:
    for column, (color, line) in enumerate(lines.items()):
        x = WIDTH // 2 + (column - 1) * LEGEND_WIDTH
        yield f'<path d="M{x} 20h20" stroke="{color}" stroke-width="4"/>'
        yield f'<text x="{x + 26}" y="24" font-size="14">{_label(line[0])}</text>'
    points = [point for line in lines.values() for point in line]
    rates = _ticks(max(max(each.rate, each.capacity) for each in points))
    shares = _ticks(max(1, *(each.rate / each.capacity for each in points)))
    slowest_ms = max(10_000, *(each.p99_ms or 0 for each in points))
    times = [10.0**power for power in range(math.ceil(math.log10(slowest_ms)) + 1)]
    latency = "latency, ms: p50, and p99 (dashed)"
    panels = (
        _panel(lines, "successful calls per second", rates, [lambda each: each.rate]),
        _panel(lines, "successful ÷ capacity", shares, [lambda each: each.rate / each.capacity]),
        _panel(lines, latency, times, [lambda each: each.p50_ms, lambda each: each.p99_ms]),
    )
    for column, panel in enumerate(panels):
        yield f'<g transform="translate({column * PANEL_WIDTH + 54} {PLOT_HEIGHT + 66})">'
        yield from panel
        yield "</g>"


def _ticks(highest: float) -> list[float]:
    """Return a few round values from 0 to at least ``highest``."""
    unit = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(unit * factor for factor in (1, 2, 2.5, 5, 10) if highest <= 5 * unit * factor)
    return [step * count for count in range(math.ceil(highest / step) + 1)]


def _panel(
    lines: Lines,
    title: str,
    ticks: Sequence[float],
    figures: Sequence[Callable[[Point], float | None]],
) -> Iterator[str]:
    """Draw the first figure solid and the second dashed. Ticks from 1 make a logarithmic axis."""
    loads = sorted({point.load for line in lines.values() for point in line})

    def x_of(load: float) -> int:
        return round(PLOT_WIDTH * math.log(load / loads[0]) / (math.log(loads[-1] / loads[0]) or 1))

    def y_of(value: float) -> int:
        share = math.log(max(1, value), ticks[-1]) if ticks[0] else value / ticks[-1]
        return round(-PLOT_HEIGHT * share)

    yield f'<text x="-42" y="{-PLOT_HEIGHT - 14}" font-weight="bold">{title}</text>'
    yield f'<text x="{PLOT_WIDTH // 2}" y="34" text-anchor="middle">offered load ÷ capacity</text>'
    for tick in ticks:
        yield f'<path d="M0 {y_of(tick)}H{PLOT_WIDTH}" stroke="#ddd"/>'
        yield f'<text x="-8" y="{y_of(tick) + 4}" text-anchor="end">{tick:,g}</text>'
    for load in loads:
        yield f'<text x="{x_of(load)}" y="18" text-anchor="middle">{load:g}</text>'
    for color, line in lines.items():
        for figure, dashes in zip(figures, ("none", "4 3"), strict=False):
            values = [(point.load, figure(point)) for point in line]
            places = [(x_of(load), y_of(value)) for load, value in values if value is not None]
            yield (
                f'<polyline points="{" ".join(f"{x},{y}" for x, y in places)}" fill="none" '
                f'stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>'
            )
            yield from (f'<circle cx="{x}" cy="{y}" r="3" fill="{color}"/>' for x, y in places)
