"""The result of a measurement, as JSON values and as text."""

from __future__ import annotations

from typing import Any, Final

from consensus.cli.bench.driver import Calls
from consensus.cli.bench.measurement import Load
from consensus.cli.bench.workload import Workload
from consensus.cli.output import print_wrapped

PERCENTILES: Final = {"p50": 50, "p90": 90, "p99": 99, "p99.9": 99.9, "max": 100}


def summarize(workload: Workload, load: Load, calls: Calls) -> dict[str, Any]:
    """Return the output of ``--json``. The numbers of calls include the warm-up."""
    return {
        "method": workload.method,
        "protocol": "http" if workload.uses_http else "frames",
        "clients": load.clients,
        "seconds": load.seconds,
        "planned_rate": load.rate or None,
        "rate": calls.in_period / load.seconds,
        "latency_ms": {name: calls.percentile_ms(percent) for name, percent in PERCENTILES.items()},
        "sent": calls.total,
        "unsent": calls.unsent,
        "failed": calls.failures.total(),
        "failures": [
            {"error": name, "count": count, "message": calls.messages[name]}
            for name, count in calls.failures.most_common()
        ],
    }


def print_summary(summary: dict[str, Any]) -> None:
    """Print the result of ``summarize`` for people."""
    latencies = [f"{name} {ms:g} ms" for name, ms in summary["latency_ms"].items() if ms]
    lines = [
        ("method", summary["method"]),
        ("clients", str(summary["clients"])),
        ("rate", f"{summary['rate']:,.1f} calls/s for {summary['seconds']:g} s"),
        ("latency", ", ".join(latencies) or "no call succeeded"),
        ("failed", f"{summary['failed']:,} of {summary['sent']:,} calls, including the warm-up"),
    ]
    for failure in summary["failures"]:
        text = f"{failure['count']:,} {failure['error']}: {failure['message']}"
        lines.append(("", text))
    if summary["unsent"]:
        text = (
            f"{summary['unsent']:,} calls still waited for a client at the end. The latency "
            "includes their wait until then. Lower --rate or raise --clients"
        )
        lines.append(("unsent", text))
    for label, text in lines:
        print_wrapped(text, f"{label:9}")
