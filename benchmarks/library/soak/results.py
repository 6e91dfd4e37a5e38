"""Turns the samples of the soak test into a table and a chart."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from typing import Final

from benchmarks.common.tables import Sheet, number
from benchmarks.library.soak.usage import RESOURCES, Usage

PARTS: Final = 5
PANEL_WIDTH: Final = 410
PANEL_HEIGHT: Final = 190
PLOT_WIDTH: Final = 320
PLOT_HEIGHT: Final = 120
COLORS: Final = ("#5b9bd5", "#e8883a", "#5aa469")


def table(samples: Sequence[Usage]) -> Sheet:
    """Return the highest value of any member in each fifth of the run."""
    step = math.ceil(samples[-1].calls / PARTS)
    lines = []
    for end in range(step, step * PARTS + 1, step):
        if part := [sample for sample in samples if end - step < sample.calls <= end]:
            highest = [max(getattr(sample, field) for sample in part) for field in RESOURCES]
            lines.append((f"up to {end:,}", *(number(value, ",.0f") for value in highest)))
    peak_mib = max(sample.peak_memory_mib for sample in samples)
    note = f"The highest samples of any member. The peak between samples was {peak_mib:.0f} MiB."
    return Sheet(("calls", *RESOURCES.values()), tuple(lines), 1, (note,))


def chart(samples: Sequence[Usage]) -> str:
    """Return SVG with a panel for each resource, and a line for each member."""
    width = 2 * PANEL_WIDTH
    height = 2 * PANEL_HEIGHT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
        f'viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
    ]
    for place, field in enumerate(RESOURCES):
        row, column = divmod(place, 2)
        origin = f"{column * PANEL_WIDTH + 44} {row * PANEL_HEIGHT + PLOT_HEIGHT + 38}"
        parts += [f'<g transform="translate({origin})">', *_panel(samples, field), "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _panel(samples: Sequence[Usage], field: str) -> Iterator[str]:
    calls = samples[-1].calls
    top = 20 * (max(getattr(sample, field) for sample in samples) // 20 + 1)
    yield f'<text y="{-PLOT_HEIGHT - 14}" font-weight="bold">{RESOURCES[field]}</text>'
    for share in (0, 0.5, 1):
        x = share * PLOT_WIDTH
        y = -share * PLOT_HEIGHT
        yield f'<path d="M0 {y}H{PLOT_WIDTH}" stroke="#ddd"/>'
        yield f'<text x="-6" y="{y + 4}" text-anchor="end">{share * top:.0f}</text>'
        yield f'<text x="{x}" y="18" text-anchor="middle">{share * calls:,.0f} calls</text>'
    lines: dict[str, list[str]] = {}
    for sample in samples:
        x = PLOT_WIDTH * sample.calls / calls
        y = -PLOT_HEIGHT * getattr(sample, field) / top
        lines.setdefault(sample.member, []).append(f"{x:.0f},{y:.0f}")
    for points, color in zip(lines.values(), COLORS, strict=False):
        yield f'<polyline points="{" ".join(points)}" fill="none" stroke="{color}"/>'
