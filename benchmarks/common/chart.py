"""Draws ratios as SVG charts."""

from __future__ import annotations

import math
from collections.abc import Mapping
from html import escape
from typing import Final, NamedTuple

WIDTH: Final = 820
ROW_HEIGHT: Final = 19
TOP: Final = 58
AXIS_LEFT: Final = 350
AXIS_RIGHT: Final = 750
AHEAD: Final = "#5b9bd5"
BEHIND: Final = "#e8883a"


class Spread(NamedTuple):
    """The median, the lowest and the highest value of several rounds."""

    median: float
    low: float
    high: float

    def __str__(self) -> str:
        return f"{self.median:.2f} ({self.low:.2f}–{self.high:.2f})"


def ratio_chart(title: str, groups: Mapping[str, Mapping[str, Spread]]) -> str:
    """Return a logarithmic chart with a bar from 1 to each median, and a line for its range."""
    values = [value for rows in groups.values() for spread in rows.values() for value in spread]
    first = math.floor(math.log2(min(0.5, *values)))
    last = math.ceil(math.log2(max(2, *values)))
    height = TOP + ROW_HEIGHT * sum(len(rows) + 1 for rows in groups.values()) + 16

    def x_of(ratio: float) -> int:
        share = (math.log2(ratio) - first) / (last - first)
        return round(AXIS_LEFT + share * (AXIS_RIGHT - AXIS_LEFT))

    parts = _heading(title, height)
    for power in range(first, last + 1):
        x, color = x_of(2**power), "#ddd" if power else "#222"
        parts.append(f'<path d="M{x} {TOP}V{height - 8}" stroke="{color}"/>')
        parts.append(_text(x, TOP - 6, f"{2**power:g}", 'text-anchor="middle"'))
    y = TOP
    for group, rows in groups.items():
        y += ROW_HEIGHT
        parts.append(_text(12, y, group, 'font-weight="bold"'))
        for label, (median, low, high) in rows.items():
            y += ROW_HEIGHT
            color = AHEAD if median >= 1 else BEHIND
            parts += [
                _text(24, y, label),
                f'<path d="M{x_of(1)} {y - 4}H{x_of(median)}" stroke="{color}" stroke-width="12"/>',
                f'<path d="M{x_of(low)} {y - 7}v6m0 -3H{x_of(high)}m0 -3v6" stroke="#222"/>',
                _text(WIDTH - 16, y, f"{median:.2f}", 'text-anchor="end"'),
            ]
    return "\n".join([*parts, "</svg>\n"])


def percent_chart(title: str, peer: str, groups: Mapping[str, Mapping[str, float]]) -> str:
    """Return a chart whose bars grow with their ratios, and a line at the peer's 100 %."""
    largest = max(1, *(ratio for rows in groups.values() for ratio in rows.values()))
    height = TOP + ROW_HEIGHT * sum(len(rows) + 1 for rows in groups.values()) + 16

    def x_of(ratio: float) -> int:
        return round(AXIS_LEFT + ratio / largest * (AXIS_RIGHT - AXIS_LEFT))

    parts = [
        *_heading(title, height),
        f'<path d="M{x_of(1)} {TOP}V{height - 8}" stroke="#222" stroke-dasharray="4"/>',
        _text(x_of(1), TOP - 6, f"{peer}: 100 %", 'text-anchor="middle"'),
    ]
    y = TOP
    for group, rows in groups.items():
        y += ROW_HEIGHT
        parts.append(_text(12, y, group, 'font-weight="bold"'))
        for label, ratio in rows.items():
            y += ROW_HEIGHT
            parts += [
                _text(24, y, label),
                f'<path d="M{x_of(0)} {y - 4}H{x_of(ratio)}" stroke="{AHEAD}" stroke-width="12"/>',
                _text(x_of(ratio) + 6, y, f"{ratio * 100:.0f} %"),
            ]
    return "\n".join([*parts, "</svg>\n"])


def _heading(title: str, height: int) -> list[str]:
    return [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" '
        f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
        _text(12, 24, title, 'font-size="14" font-weight="bold"'),
    ]


def _text(x: int, y: int, text: str, attributes: str = "") -> str:
    return f'<text x="{x}" y="{y}" {attributes}>{escape(text)}</text>'
