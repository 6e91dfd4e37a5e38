"""Members served in time during and after the faults (see ``chaos.nemesis.availability``)."""

from __future__ import annotations

from typing import Final

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import History, Service, is_other_system

_FAILURES: Final = {
    Service.READ: (Kind.UNAVAILABLE, "answered no linearizable read"),
    Service.WRITE: (Kind.UNAVAILABLE, "completed no write"),
    Service.LEASE: (Kind.LEASE_NOT_RENEWED, "did not renew a lease"),
    Service.WATCH: (Kind.WATCH_STALLED, "did not continue a watch"),
    Service.FAILOVER: (Kind.WATCH_STALLED, "kept a silent watch open"),
}


def check_availability(history: History) -> CheckResult:
    findings = Findings()
    for event in history.availability:
        for member, (service, error) in event.missing.items():
            kind, what = _FAILURES[service]
            if is_other_system(history):
                what = "did not answer the probe"
            findings.add(
                kind,
                f"{event.when}: {member} {what} for {event.seconds:.1f} s, with a limit of "
                f"{event.limit_s:g} s ({error})",
            )
    return findings.result("availability")
