"""Draws the panels of line charts as SVG."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from benchmarks.common.chart import WIDTH

PANEL_WIDTH: Final = 268
LEGEND_WIDTH: Final = 230
ROW_HEIGHT: Final = 256
PLOT_WIDTH: Final = 205
PLOT_HEIGHT: Final = 140


class Line(NamedTuple):
    """Points without a value are left out. ``dashes`` is SVG's ``stroke-dasharray``."""

    color: str
    points: Sequence[tuple[float, float | None]]
    dashes: str = "none"


def line_chart(rows: Sequence[Iterable[str]]) -> str:
    """Return a document with the results of ``panel_row`` below each other."""
    height = ROW_HEIGHT * len(rows)
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for place, row in enumerate(rows):
        parts += [f'<g transform="translate(0 {place * ROW_HEIGHT})">', *row, "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def panel_row(legend: dict[str, str], panels: Sequence[Iterable[str]]) -> Iterator[str]:
    """Draw up to three panels below a legend, which has a label for each colour."""
    for column, (color, label) in enumerate(legend.items()):
        x = WIDTH // 2 + (column - 1) * LEGEND_WIDTH
        yield f'<path d="M{x} 20h20" stroke="{color}" stroke-width="4"/>'
        yield f'<text x="{x + 26}" y="24" font-size="14">{label}</text>'
    for column, parts in enumerate(panels):
        yield f'<g transform="translate({column * PANEL_WIDTH + 54} {PLOT_HEIGHT + 66})">'
        yield from parts
        yield "</g>"


def linear_ticks(highest: float) -> list[float]:
    """Return a few round values from 0 to at least ``highest``."""
    unit = 10.0 ** math.floor(math.log10(highest / 5))
    step = next(unit * factor for factor in (1, 2, 2.5, 5, 10) if highest <= 5 * unit * factor)
    return [step * count for count in range(math.ceil(highest / step) + 1)]


def logarithmic_ticks(highest: float) -> list[float]:
    """Return the powers of ten from 1 to at least ``highest``."""
    return [10.0**power for power in range(math.ceil(math.log10(highest)) + 1)]


def panel(
    title: str,
    x_title: str,
    ticks: Sequence[float],
    lines: Sequence[Line],
    x_scale: Callable[[float], float] = math.log,
) -> Iterator[str]:
    """Draw lines with their axes. Ticks from 1 make the vertical axis logarithmic."""
    columns = sorted({x for line in lines for x, _ in line.points})
    left, right = x_scale(columns[0]), x_scale(columns[-1])

    def x_of(value: float) -> int:
        return round(PLOT_WIDTH * (x_scale(value) - left) / (right - left or 1))

    def y_of(value: float) -> int:
        share = math.log(max(1, value), ticks[-1]) if ticks[0] else value / ticks[-1]
        return round(-PLOT_HEIGHT * share)

    yield f'<text x="-42" y="{-PLOT_HEIGHT - 14}" font-weight="bold">{title}</text>'
    yield f'<text x="{PLOT_WIDTH // 2}" y="34" text-anchor="middle">{x_title}</text>'
    for tick in ticks:
        yield f'<path d="M0 {y_of(tick)}H{PLOT_WIDTH}" stroke="#ddd"/>'
        yield f'<text x="-8" y="{y_of(tick) + 4}" text-anchor="end">{tick:,g}</text>'
    for column in columns:
        yield f'<text x="{x_of(column)}" y="18" text-anchor="middle">{column:,g}</text>'
    for color, points, dashes in lines:
        places = [(x_of(x), y_of(value)) for x, value in points if value is not None]
        yield (
            f'<polyline points="{" ".join(f"{x},{y}" for x, y in places)}" fill="none" '
            f'stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"/>'
        )
        yield from (f'<circle cx="{x}" cy="{y}" r="3" fill="{color}"/>' for x, y in places)
