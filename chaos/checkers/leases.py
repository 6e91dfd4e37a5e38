"""Leases do not expire early, expire at last, do not return, and delete all their keys at once.

The server measures the time to live. A client only knows that a lease lives at least until the time
at which its last acknowledged renewal was *sent*, plus the time to live. A watch without faults
reports when the lease's keys were deleted. If this report came before that time, the lease expired
too early; if a renewal that was sent after the report succeeds, the lease has returned.

In the other direction there is only a rough limit, because a new leader restarts all leases: a key
must be deleted ``LATE_S`` after the expiry and the end of all faults.

================ =================== =============================
operation        ``input``           ``output``
================ =================== =============================
grant, keepalive ``{"lease", "ttl"}`` ``{"ttl"}``, 0 if it expired
put, revoke      ``{"lease"}``
read                                 ``{"keys"}``, all that exist
================ =================== =============================
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs

from chaos.checkers.verdict import CheckResult, Findings, Kind
from chaos.history.format import HEAL, History, Operation, Outcome

CHECKER: Final = "lease"
LATE_S: Final = 15.0
"""How long after its expiry a lease may still exist, due to elections and overloaded servers."""

NS: Final = 1_000_000_000


@attrs.define(slots=True)
class _Lease:
    """What the history says about one lease; times in ns."""

    renewals: list[Operation] = attrs.field(factory=list)
    """Grants and renewals that succeeded."""
    possible: list[Operation] = attrs.field(factory=list)
    """The same, and those of unknown outcome."""
    revoked_from: int | None = None
    keys: dict[str, Operation] = attrs.field(factory=dict)
    deleted: dict[str, tuple[int, int]] = attrs.field(factory=dict)
    """For each key when its deletion was reported, and its revision."""


def check_leases(history: History) -> CheckResult:
    """Check each lease; ``unknown`` without a watch."""
    findings = Findings()
    if not history.watchers:
        return findings.undecided(CHECKER, "there is no watch of the keys")
    leases = _gather(history)
    for lease_id, lease in sorted(leases.items()):
        _check_early(lease_id, lease, findings)
        revisions = sorted({revision for _, revision in lease.deleted.values()})
        if len(revisions) > 1:
            text = f"keys of lease {lease_id:x} were deleted at revisions {revisions}"
            puts = [put.id for put in lease.keys.values()]
            findings.add(Kind.LEASE_PARTIAL, text, puts, revisions[0])
    _check_late(history, leases, findings)
    return findings.decided_if(CHECKER, leases, "no lease was granted")


def _gather(history: History) -> Mapping[int, _Lease]:
    leases: dict[int, _Lease] = {}
    owner: dict[str, _Lease] = {}
    for operation in history.operations:
        if not isinstance(operation.input, dict) or "lease" not in operation.input:
            continue
        lease = leases.setdefault(operation.input["lease"], _Lease())
        if operation.f in ("grant", "keepalive"):
            alive = operation.outcome is Outcome.OK and operation.output["ttl"] > 0
            if alive:
                lease.renewals.append(operation)
            if alive or operation.outcome is Outcome.UNKNOWN:
                lease.possible.append(operation)
        elif operation.outcome is Outcome.FAIL:
            continue
        elif operation.f == "revoke":
            lease.revoked_from = min(lease.revoked_from or operation.start, operation.start)
        elif operation.f == "put":
            lease.keys[operation.key] = operation
            owner[operation.key] = lease
    for watcher in history.watchers.values():
        for notice in watcher.notices:
            for event in notice.events:
                if event.value is None and event.key in owner:
                    owner[event.key].deleted.setdefault(event.key, (notice.t, event.revision))
    return leases


def _check_early(lease_id: int, lease: _Lease, findings: Findings) -> None:
    for key, (reported, revision) in lease.deleted.items():
        if lease.revoked_from is not None and lease.revoked_from <= reported:
            continue
        for renewal in lease.renewals:
            ttl_s = renewal.output["ttl"]
            text = f"{key} of lease {lease_id:x} was deleted at revision {revision}, "
            if renewal.start > reported:
                kind = Kind.LEASE_REVIVED
                text += (
                    f"but {renewal.f} {renewal.id}, sent {(renewal.start - reported) / NS:.3f} s "
                    f"after the report, returned a time to live of {ttl_s} s"
                )
            elif reported < renewal.start + int(ttl_s * NS):
                kind = Kind.LEASE_EARLY
                early_s = (renewal.start - reported) / NS + ttl_s
                text += (
                    f"{early_s:.3f} s before the end of the {ttl_s} s that {renewal.f} "
                    f"{renewal.id} had returned"
                )
            else:
                continue
            findings.add(kind, text, (renewal.id,), revision)
            break


def _check_late(history: History, leases: Mapping[int, _Lease], findings: Findings) -> None:
    """Check that no read returns a key whose lease has expired."""
    healed = max((fault.t for fault in history.faults if fault.kind == HEAL), default=0)
    led = max((status.t for status in history.statuses if status.role == "leader"), default=0)
    owner = {key: (number, lease) for number, lease in leases.items() for key in lease.keys}
    for read in history.operations:
        if read.f != "read" or read.outcome is not Outcome.OK or "keys" not in (read.output or {}):
            continue
        for key in read.output["keys"]:
            if key not in owner:
                continue
            number, lease = owner[key]
            if key in lease.deleted and read.revision >= lease.deleted[key][1]:
                text = (
                    f"{key} of lease {number:x} was deleted at revision {lease.deleted[key][1]}, "
                    f"but read {read.id} returned it at revision {read.revision}"
                )
                findings.add(Kind.LEASE_REVIVED, text, (read.id,), read.revision)
                continue
            ttl_s = max(((op.output or op.input)["ttl"] for op in lease.possible), default=0)
            last = max([healed, led, *(op.last_time for op in lease.possible)])
            late_s = (read.start - last) / NS - ttl_s
            if lease.possible and late_s > LATE_S:
                text = (
                    f"read {read.id} of {read.node} returned {key} of lease {number:x}, whose "
                    f"{ttl_s} s had ended {late_s:.1f} s before"
                )
                findings.add(Kind.LEASE_LATE, text, (lease.possible[-1].id, read.id), read.revision)
