"""Turns samples into tables and a chart."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from benchmarks.common.chart import Spread, percent_chart
from benchmarks.common.figures import median
from benchmarks.common.tables import BESIDE, NOTHING, Sheet, number
from benchmarks.library.clients.rounds import START, Sample
from benchmarks.library.clients.servers import SYSTEMS, Methods, Postgres, Sql, Valkey


class Comparison(NamedTuple):
    """A load of Raftyard, and the load of the peers that it is compared with."""

    label: str
    system: str
    load: str
    peer_load: str


COMPARISONS: Final = (
    Comparison(
        "methods: transfer, against five statements", Methods.name, "transfer", "transaction"
    ),
    Comparison("methods: transfer, against one statement", Methods.name, "transfer", "transfer"),
    Comparison("methods: small write", Methods.name, "write", "write"),
    Comparison("methods: linearizable read", Methods.name, "read", "read"),
    Comparison("methods: serializable read", Methods.name, "local_read", "read"),
    Comparison("SQL: insert", Sql.name, "write", "write"),
    Comparison("SQL: linearizable read", Sql.name, "read", "read"),
    Comparison("SQL: local read", Sql.name, "local_read", "read"),
    Comparison("SQL: transaction of five statements", Sql.name, "transaction", "transaction"),
    Comparison("SQL: batch, against a transaction", Sql.name, "transfer", "transaction"),
)
CHART_CLIENTS: Final = 8
CHART_BARS: Final = {
    "Raftyard with a Python class": {
        "Write a record": "methods: small write",
        "Change three records in one request": "methods: transfer, against one statement",
        "Read a record": "methods: linearizable read",
    },
    "Raftyard with a SQLite database": {
        "Insert a row": "SQL: insert",
        "Run a transaction of five statements": "SQL: transaction of five statements",
        "Read a row": "SQL: linearizable read",
    },
}
"""The README shows the chart to newcomers, so it has a few comparisons, under plainer labels."""
HEADINGS: Final = (
    *("load", "calls/s", "÷ PostgreSQL", "Valkey, calls/s"),
    *("p99 ms", "leader's CPU µs", "servers' CPU µs", "client's CPU µs"),
)


class Row(NamedTuple):
    """The samples of one comparison with one number of clients, in the order of the rounds."""

    label: str
    ours: list[Sample]
    postgres: list[Sample]
    valkey: list[Sample]

    def ratio(self) -> Spread | None:
        """Return Raftyard's rate divided by PostgreSQL's rate in the same round."""
        pairs = zip(self.ours, self.postgres, strict=False)
        ratios = [ours.rate / theirs.rate for ours, theirs in pairs if theirs.rate]
        return Spread(statistics.median(ratios), min(ratios), max(ratios)) if ratios else None

    def cells(self) -> tuple[str, ...]:
        return (
            self.label,
            self.pair("rate"),
            str(self.ratio() or NOTHING),
            _median(self.valkey, "rate"),
            self.pair("p99_ms"),
            self.pair("leader_us"),
            self.pair("server_us"),
            self.pair("client_us"),
        )

    def pair(self, field: str) -> str:
        return _median(self.ours, field) + BESIDE + _median(self.postgres, field)


def table(samples: Sequence[Sample]) -> Sheet:
    """Return the medians of the loads, followed by those of a client's start."""
    lines: list[tuple[str, ...]] = []
    for comparison in (*COMPARISONS, *_on_other_python(samples)):
        lines.append((f"**{comparison.label}**", *[""] * (len(HEADINGS) - 1)))
        lines += [row.cells() for row in _rows(samples, comparison)]
    cpu_us = {
        name: median(each.client_us for each in _select(samples, name, START, 1))
        for name in SYSTEMS
    }
    starts = [f"{name} {us / 1000:.0f} ms" for name, us in cpu_us.items() if us]
    note = f"CPU time from the start of Python to the first result: {', '.join(starts)}."
    return Sheet(HEADINGS, tuple(lines), 1, (note,))


def chart(samples: Sequence[Sample]) -> str | None:
    """Return the main ratios to PostgreSQL as SVG, if there are any."""
    samples = [each for each in samples if each.clients == CHART_CLIENTS]
    ratios = {
        comparison.label: ratio.median
        for comparison in COMPARISONS
        for row in _rows(samples, comparison)
        if (ratio := row.ratio())
    }
    return chart_of(ratios)


def chart_of(ratios: Mapping[str, float]) -> str | None:
    """Return the chart for these ratios, which have the labels of their comparisons."""
    groups: dict[str, dict[str, float]] = {}
    for group, bars in CHART_BARS.items():
        for label, comparison in bars.items():
            if comparison in ratios:
                groups.setdefault(group, {})[label] = ratios[comparison]
    title = f"Throughput with {CHART_CLIENTS} clients, relative to replicated PostgreSQL"
    return percent_chart(title, Postgres.name, groups) if groups else None


def _on_other_python(samples: Sequence[Sample]) -> Iterator[Comparison]:
    """Return the comparisons of ``Methods`` for each system of ``methods_on``."""
    for system in sorted({each.system for each in samples} - SYSTEMS.keys()):
        for each in COMPARISONS:
            if each.system == Methods.name and each.peer_load != "transaction":
                yield each._replace(label=f"{system}:{each.label.partition(':')[2]}", system=system)


def _rows(samples: Sequence[Sample], comparison: Comparison) -> Iterator[Row]:
    for clients in sorted({each.clients for each in samples if each.load != START}):
        yield Row(
            "1 client" if clients == 1 else f"{clients} clients",
            _select(samples, comparison.system, comparison.load, clients),
            _select(samples, Postgres.name, comparison.peer_load, clients),
            _select(samples, Valkey.name, comparison.peer_load, clients),
        )


def _select(samples: Sequence[Sample], system: str, load: str, clients: int) -> list[Sample]:
    wanted = system, load, clients
    return [each for each in samples if (each.system, each.load, each.clients) == wanted]


def _median(samples: Sequence[Sample], field: str) -> str:
    value = median(getattr(each, field) for each in samples)
    return number(value, ".1f" if value and value < 10 else ",.0f")
