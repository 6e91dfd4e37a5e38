"""Turns the figures of the participants benchmark into tables and a chart."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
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
from benchmarks.common.tables import Sheet
from benchmarks.participants.failover import Failover
from benchmarks.participants.members import LeaderCost
from benchmarks.participants.watchers import Delivery

COLORS: Final = {"library": AHEAD, "etcd": BEHIND}

# The heading and the format of each field.
LEADER_COLUMNS: Final = {"members": ",", "leader's CPU, %": ".1f", "leader sends, KB/s": ",.1f"}
DELIVERY_COLUMNS: Final = {
    "system": "",
    "watchers": ",",
    "median ms": ",.1f",
    "slowest ms": ",.1f",
    "leader's CPU, %": ".0f",
}
FAILOVER_COLUMNS: Final = {
    "lock holders": ",",
    "locks lost": ",",
    "failed queries": ",",
    "recovery s": ".1f",
    "handshakes": ",",
    "members' CPU s": ".1f",
    "clients' CPU s": ".1f",
}


def tables(
    costs: Sequence[LeaderCost], deliveries: Sequence[Delivery], failovers: Sequence[Failover]
) -> str:
    """Return a Markdown table for each part that has figures."""
    sheets = (
        _sheet(LEADER_COLUMNS, costs),
        _sheet(DELIVERY_COLUMNS, deliveries, texts=1),
        _sheet(FAILOVER_COLUMNS, failovers),
    )
    return "\n".join(sheet.markdown() for sheet in sheets if sheet.rows)


def _sheet(columns: dict[str, str], rows: Sequence[Sequence[object]], texts: int = 0) -> Sheet:
    cells = tuple(tuple(map(format, row, columns.values())) for row in rows)
    return Sheet(tuple(columns), cells, texts)


def chart(costs: Sequence[LeaderCost], deliveries: Sequence[Delivery]) -> str:
    """Return SVG with two panels for the members, and one for the watchers."""
    legend = {COLORS[each.system]: each.system for each in deliveries}
    lines = [
        Line(color, [(each.watchers, each.median_ms) for each in deliveries if each.system == name])
        for color, name in legend.items()
    ]
    times = logarithmic_ticks(max(10, *(each.median_ms for each in deliveries)))
    panels = (
        _by_members("leader's CPU, % of a core", [(size, cpu) for size, cpu, _ in costs]),
        _by_members("leader sends, KB/s", [(size, sent) for size, _, sent in costs]),
        panel("ms until all have a change", "watchers", times, lines),
    )
    return line_chart([panel_row(legend, panels)])


def _by_members(title: str, points: Sequence[tuple[int, float]]) -> Iterator[str]:
    ticks = linear_ticks(max(1, *(value for _, value in points)))
    return panel(title, "members", ticks, [Line(AHEAD, points)], x_scale=float)
